//! Little processor time or few writes a second, by control groups of version 1.

use super::control_group::ControlGroup;
use super::{Fault, Injected};
use crate::rig::Rig;

/// A process with a limited share of one processor.
#[derive(Clone, Debug)]
pub struct SlowProcessor {
    node: usize,
    percent: u32,
    group: Option<ControlGroup>,
}

impl SlowProcessor {
    /// Limits this node to `percent` of one processor.
    #[must_use]
    pub const fn new(node: usize, percent: u32) -> Self {
        Self {
            node,
            percent,
            group: None,
        }
    }
}

impl Fault for SlowProcessor {
    fn label(&self) -> String {
        format!("node {} has {} % of a processor", self.node, self.percent)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        let joined = ControlGroup::create_with("cpu", &rig.name(self.node), rig.pid(self.node));
        let group = match joined {
            Ok(group) => group,
            Err(why) => return Injected::Skipped(why),
        };
        // The quota for each period of 100 ms, in microseconds.
        let limited = group
            .write("cpu.cfs_period_us", "100000")
            .and_then(|()| group.write("cpu.cfs_quota_us", &(self.percent * 1000).to_string()));
        self.group = Some(group);
        Injected::from_result(limited)
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        let Some(group) = &self.group else {
            return Injected::Skipped("the fault was not injected".to_owned());
        };
        match group.number("cpu.stat", "nr_throttled") {
            Ok(0) => Injected::Indeterminate("the process was never throttled".to_owned()),
            Ok(_) => Injected::Installed,
            Err(why) => Injected::Indeterminate(why),
        }
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        let left = self.group.take().map_or(Ok(()), ControlGroup::remove);
        Injected::from_result(left)
    }
}

/// Limits a process to a share of one processor until it is dropped, as a small machine would.
#[derive(Debug)]
pub struct ProcessorQuota(Option<ControlGroup>);

impl ProcessorQuota {
    /// Gives a process `percent` of one processor, at least 10.
    ///
    /// # Errors
    /// The control group cannot be made, for example without root.
    pub fn new(pid: i32, percent: u32) -> Result<Self, String> {
        let group = ControlGroup::create_with("cpu", &format!("psp-quota-{pid}"), pid)?;
        let quota = Self(Some(group.clone()));
        // The period is 10 ms, so that the process never stands still for as long as an election timeout.
        group.write("cpu.cfs_period_us", "10000")?;
        group.write("cpu.cfs_quota_us", &(percent * 100).to_string())?;
        Ok(quota)
    }
}

impl Drop for ProcessorQuota {
    fn drop(&mut self) {
        // A group that stays behind is empty once its process has ended.
        drop(self.0.take().map(ControlGroup::remove));
    }
}

/// A disk with a limited number of writes a second.
#[derive(Clone, Debug)]
pub struct SlowDisk {
    node: usize,
    writes: u32,
    device: String,
    group: Option<ControlGroup>,
}

impl SlowDisk {
    /// Limits this node to so many writes a second.
    #[must_use]
    pub const fn new(node: usize, writes: u32) -> Self {
        Self {
            node,
            writes,
            device: String::new(),
            group: None,
        }
    }
}

impl Fault for SlowDisk {
    fn label(&self) -> String {
        format!("node {} has {} writes a second", self.node, self.writes)
    }

    fn inject(&mut self, rig: &Rig) -> Injected {
        let device = match rig.disk(self.node).device().and_then(|path| numbers(&path)) {
            Ok(device) => device,
            Err(why) => return Injected::Skipped(why),
        };
        let joined = ControlGroup::create_with("blkio", &rig.name(self.node), rig.pid(self.node));
        let group = match joined {
            Ok(group) => group,
            Err(why) => return Injected::Skipped(why),
        };
        let limit = format!("{device} {}", self.writes);
        let limited = group.write("blkio.throttle.write_iops_device", &limit);
        self.group = Some(group);
        self.device = device;
        Injected::from_result(limited)
    }

    fn took_effect(&mut self, _rig: &Rig) -> Injected {
        let Some(group) = &self.group else {
            return Injected::Skipped("the fault was not injected".to_owned());
        };
        let name = format!("{} Write", self.device);
        let served = match group.read("blkio.throttle.io_serviced") {
            Ok(served) => served,
            Err(why) => return Injected::Indeterminate(why),
        };
        let mut lines = served.lines().filter_map(|line| line.strip_prefix(&name));
        let writes = lines.next().map_or("0", str::trim);
        Injected::if_true(writes != "0", || "no write was counted".to_owned())
    }

    fn heal(&mut self, _rig: &Rig) -> Injected {
        let Some(group) = self.group.take() else {
            return Injected::Installed;
        };
        // The limit is removed first, so that no write waits for it when the process leaves the group.
        let unlimited = group.write(
            "blkio.throttle.write_iops_device",
            &format!("{} 0", self.device),
        );
        Injected::from_result(unlimited.and_then(|()| group.remove()))
    }
}

/// The major and minor number of a block device, as in `7:3`.
fn numbers(path: &str) -> Result<String, String> {
    let stat =
        rustix::fs::stat(path).map_err(|error| format!("there is no device {path}: {error}"))?;
    let major = rustix::fs::major(stat.st_rdev);
    let minor = rustix::fs::minor(stat.st_rdev);
    Ok(format!("{major}:{minor}"))
}
