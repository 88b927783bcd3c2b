//! The disk of a node: an ext4 file system in a sparse file, mounted through a loop device.
//!
//! The file system has a journal, as on usual machines. A [power cut](Image::power_cut) shuts it down without writing
//! the journal or anything else that was not synced, and mounts the rest again. The process of the node must have ended
//! before: otherwise it could take a failed call for a successful one. What is in the loop device's own cache counts as
//! written.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::command::{run, text, until};

/// The file that fills a disk.
const BALLAST: &str = "ballast";

/// A loop-mounted disk. Dropping it unmounts the disk.
#[derive(Debug)]
pub struct Image {
    file: PathBuf,
    mount: PathBuf,
}

impl Image {
    /// Creates a disk of `mib` MiB with this name below `folder`, and mounts it.
    ///
    /// # Errors
    /// A sentence, if the disk cannot be created or mounted.
    pub fn create(folder: &Path, name: &str, mib: u64) -> Result<Self, String> {
        let image = Self {
            file: folder.join(format!("{name}.img")),
            mount: folder.join(format!("{name}.mnt")),
        };
        fs::create_dir_all(&image.mount)
            .map_err(|error| format!("cannot create {}: {error}", image.mount.display()))?;
        File::create(&image.file)
            .and_then(|file| file.set_len(mib << 20))
            .map_err(|error| format!("cannot create {}: {error}", image.file.display()))?;
        image.format()?;
        image.attach()?;
        Ok(image)
    }

    fn format(&self) -> Result<(), String> {
        // `-m 0` reserves no blocks for root. The node runs as root, so it could still write them to a full disk.
        run("mkfs.ext4", &["-q", "-F", "-m", "0", text(&self.file)]).map(drop)
    }

    fn attach(&self) -> Result<(), String> {
        let how = ["-o", "loop,noatime", text(&self.file), text(&self.mount)];
        run("mount", &how).map(drop)
    }

    fn detach(&self) -> Result<(), String> {
        let mut said = Ok(());
        until(Duration::from_secs(10), || {
            said = run("umount", &[text(&self.mount)]).map(drop);
            said.is_ok()
        });
        said
    }

    /// The folder at which the disk is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// The block device of the disk, as in `/dev/loop3`.
    ///
    /// # Errors
    /// A sentence, if the disk is not mounted.
    pub fn device(&self) -> Result<String, String> {
        let device = run("findmnt", &["-n", "-o", "SOURCE", text(&self.mount)])?;
        Ok(device.trim().to_owned())
    }

    /// Cuts the power and restores it. What was not synced is lost.
    ///
    /// # Errors
    /// A sentence, if the file system cannot be shut down or mounted again.
    pub fn power_cut(&self) -> Result<(), String> {
        self.power_off()?;
        self.power_on()
    }

    /// The first half of a power cut. From now on, no write reaches the disk.
    ///
    /// # Errors
    /// A sentence, if the file system cannot be shut down.
    pub fn power_off(&self) -> Result<(), String> {
        // Without `-f`, the journal is not written.
        run("xfs_io", &["-x", "-c", "shutdown", text(&self.mount)])?;
        // The tool succeeds even if the file system does not support the call. If a file can still be created, it does
        // not.
        if File::create(self.mount.join("after-shutdown")).is_ok() {
            return Err(format!(
                "{} was not shut down, so there was no power cut",
                self.mount.display()
            ));
        }
        Ok(())
    }

    /// The second half of a power cut: mounts the disk again.
    ///
    /// # Errors
    /// A sentence, if the disk cannot be mounted.
    pub fn power_on(&self) -> Result<(), String> {
        self.detach()?;
        self.attach()?;
        // A mount namespace that was made meanwhile has a copy of the mount, which keeps the file system as it is.
        let probe = self.mount.join("after-shutdown");
        let is_writable = File::create(&probe).and_then(|_| fs::remove_file(&probe));
        match is_writable {
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                Err(format!(
                    "{} is still shut down: another mount namespace holds it",
                    self.mount.display()
                ))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the disk by an empty one.
    ///
    /// # Errors
    /// A sentence, if the new disk cannot be created.
    pub fn wipe(&self) -> Result<(), String> {
        self.detach()?;
        self.format()?;
        self.attach()
    }

    /// Saves a copy of the disk under a name, like a backup of the device. The process of the node must have ended.
    ///
    /// # Errors
    /// A sentence, if the disk cannot be copied.
    pub fn save(&self, name: &str) -> Result<(), String> {
        self.detach()?;
        let copied = self.copy(&self.file, &self.saved(name));
        self.attach()?;
        copied
    }

    /// Replaces the disk by a saved copy. The process of the node must have ended.
    ///
    /// # Errors
    /// A sentence, if there is no copy with this name or it cannot be copied.
    pub fn restore(&self, name: &str) -> Result<(), String> {
        self.detach()?;
        let copied = self.copy(&self.saved(name), &self.file);
        self.attach()?;
        copied
    }

    fn copy(&self, from: &Path, to: &Path) -> Result<(), String> {
        run("cp", &["--sparse=always", text(from), text(to)]).map(drop)
    }

    fn saved(&self, name: &str) -> PathBuf {
        self.file.with_extension(format!("img.{name}"))
    }

    /// Fills the disk except for `leave` bytes.
    ///
    /// # Errors
    /// A sentence, if the space cannot be allocated.
    pub fn fill(&self, leave: u64) -> Result<(), String> {
        let failed = |error| format!("cannot fill {}: {error}", self.mount.display());
        let free = self.free()?;
        let file = File::create(self.mount.join(BALLAST)).map_err(failed)?;
        let wanted = free.saturating_sub(leave);
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, wanted)
            .map_err(|error| failed(error.into()))?;
        // The file is synced, so that the disk is still full after a power cut.
        file.sync_all().map_err(failed)
    }

    /// Frees the space that [`Self::fill`] has taken.
    ///
    /// # Errors
    /// A sentence, if the disk was not filled.
    pub fn free_ballast(&self) -> Result<(), String> {
        fs::remove_file(self.mount.join(BALLAST))
            .map_err(|error| format!("cannot free {}: {error}", self.mount.display()))
    }

    /// Number of free bytes.
    ///
    /// # Errors
    /// A sentence, if the disk is not mounted.
    pub fn free(&self) -> Result<u64, String> {
        self.stat("free").map(|stat| stat.f_bavail * stat.f_frsize)
    }

    /// Number of used bytes.
    ///
    /// # Errors
    /// A sentence, if the disk is not mounted.
    pub fn used(&self) -> Result<u64, String> {
        let stat = self.stat("used")?;
        Ok((stat.f_blocks - stat.f_bfree) * stat.f_frsize)
    }

    fn stat(&self, what: &str) -> Result<rustix::fs::StatVfs, String> {
        let mount = self.mount.display();
        rustix::fs::statvfs(&self.mount)
            .map_err(|error| format!("cannot read the {what} space of {mount}: {error}"))
    }

    /// Bytes that are allocated for files below a folder of the disk, if their names begin with `begins`.
    #[must_use]
    pub fn allocated(&self, folder: &str, begins: &str) -> u64 {
        let files = self.files(folder, "");
        let begin = |path: &&PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(|name| name.starts_with(begins))
        };
        let taken = |path: &PathBuf| fs::metadata(path).map_or(0, |it| it.blocks() * 512);
        files.iter().filter(begin).map(taken).sum()
    }

    /// Files below a folder of the disk whose names end with `ends`, in order.
    #[must_use]
    pub fn files(&self, folder: &str, ends: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut folders = vec![self.mount.join(folder)];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.is_dir() {
                    folders.push(path);
                } else if text(&path).ends_with(ends) {
                    found.push(path);
                }
            }
        }
        found.sort();
        found
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // If this fails, the next rig with the same number unmounts the disk.
        drop(self.detach());
    }
}

/// Flips all bits of one byte of a file, in the cache and on the disk.
///
/// # Errors
/// A sentence, if the file is shorter or cannot be changed.
pub fn flip(path: &Path, offset: u64) -> Result<(), String> {
    let failed =
        |error: std::io::Error| format!("cannot flip a byte of {}: {error}", path.display());
    let mut file = File::options()
        .read(true)
        .write(true)
        .open(path)
        .map_err(failed)?;
    let mut byte = [0];
    file.seek(SeekFrom::Start(offset)).map_err(failed)?;
    file.read_exact(&mut byte).map_err(failed)?;
    file.seek(SeekFrom::Start(offset)).map_err(failed)?;
    file.write_all(&[!byte[0]]).map_err(failed)?;
    file.sync_all().map_err(failed)
}
