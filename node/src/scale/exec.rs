//! The provider `exec`: runs the operator's program, with the request in variables that begin with `PSP_SCALE_`.
//!
//! No shell is involved. The program's standard error is the node's, and its standard output is dropped. A program that
//! takes too long, or whose node stops, is killed with its process group.

use std::process::Stdio;
use std::time::Duration;

use async_trait::async_trait;
use model::status::NodeStatus;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::provider::Provider;
use super::survey::Survey;

/// How long the program may run.
const PROGRAM_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct Exec {
    /// The program and its arguments.
    command: Vec<String>,
    pub(super) timeout: Duration,
}

/// A program that has not been waited for takes its process group with it.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let group = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(Err(error)) = group.map(|group| kill_process_group(group, Signal::KILL)) {
            tracing::warn!(%error, "cannot end the program of scale.command");
        }
    }
}

impl Exec {
    pub(super) const fn new(command: Vec<String>) -> Self {
        Self {
            command,
            timeout: PROGRAM_TIMEOUT,
        }
    }

    async fn run(
        &self,
        survey: &Survey,
        action: &str,
        variables: &[(&str, String)],
    ) -> Result<(), String> {
        let (program, arguments) = self.command.split_first().ok_or("scale.command is empty")?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env("PSP_SCALE_ACTION", action)
            .env("PSP_SCALE_REGION", &survey.region)
            .env("PSP_SCALE_LOST", survey.lost.len().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0);
        for (name, value) in variables {
            command.env(format!("PSP_SCALE_{name}"), value);
        }
        let cannot_run = |error| format!("cannot run {program}: {error}");
        let mut running = Running(command.spawn().map_err(cannot_run)?);
        match timeout(self.timeout, running.0.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("{program} ({action}) ended with {status}")),
            Ok(Err(error)) => Err(cannot_run(error)),
            Err(_elapsed) => Err(format!(
                "{program} ({action}) did not end within {:?}, and was killed",
                self.timeout
            )),
        }
    }
}

fn numbers(present: u32, wanted: u32) -> Vec<(&'static str, String)> {
    vec![
        ("PRESENT", present.to_string()),
        ("WANTED", wanted.to_string()),
    ]
}

#[async_trait]
impl Provider for Exec {
    async fn grow(&self, survey: &Survey, wanted: u32) -> Result<(), String> {
        let variables = numbers(survey.nodes.count, wanted);
        self.run(survey, "add", &variables).await
    }

    /// The newest node of the zones with the most nodes, so that no zone is emptied while another has two.
    fn next_to_go(&self, survey: &Survey) -> Result<u64, String> {
        let nodes = || survey.in_service.iter();
        let rank = |node: &&NodeStatus| {
            let in_zone = nodes().filter(|other| other.zone == node.zone);
            (in_zone.count(), node.id)
        };
        let node = nodes().max_by_key(rank).ok_or("the region has no node")?;
        Ok(node.id)
    }

    async fn release(&self, survey: &Survey, node: &NodeStatus) -> Result<(), String> {
        let staying = survey.nodes.count;
        let mut variables = numbers(staying.saturating_add(1), staying);
        variables.extend([
            ("NODE_ID", node.id.to_string()),
            ("NODE_PEER", node.peer.clone()),
            ("NODE_ADMIN", node.admin.clone()),
            ("NODE_ZONE", node.zone.clone()),
        ]);
        self.run(survey, "remove", &variables).await
    }

    async fn set_edges(&self, survey: &Survey, wanted: u32) -> Result<(), String> {
        let variables = numbers(survey.edges.count, wanted);
        self.run(survey, "edges", &variables).await
    }
}
