//! The hidden file in which a run notes its progress: a line of JSON for each step, without stored values.
//!
//! A line alone proves nothing: a run compares it with the file's hash and with the cluster's list.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

pub(super) struct Journal(File);

impl Journal {
    /// The lines of a journal, without torn ones. A missing journal has none.
    pub(super) fn read<Line: DeserializeOwned>(path: &Path) -> impl Iterator<Item = Line> {
        let lines = File::open(path)
            .into_iter()
            .flat_map(|file| BufReader::new(file).split(b'\n'));
        lines
            .map_while(Result::ok)
            .filter_map(|line| serde_json::from_slice(&line).ok())
    }

    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)?;
        // This ends a torn line.
        if file.metadata()?.len() > 0 {
            file.write_all(b"\n")?;
        }
        Ok(Self(file))
    }

    pub(super) fn append(&self, line: &impl Serialize) -> io::Result<()> {
        (&self.0).write_all((api::to_text(line) + "\n").as_bytes())
    }
}

/// The hash of a file's content, in hexadecimal.
pub(super) fn sha256(content: &[u8]) -> String {
    hex::encode(Sha256::digest(content))
}
