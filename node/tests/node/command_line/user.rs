//! A user with an empty home folder and no variables but those that the test sets.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use kit::Cluster;
use serde_json::Value;

use crate::support::{PSPD, assert_contains};

pub(super) struct User {
    home: tempfile::TempDir,
    variables: Vec<(&'static str, OsString)>,
}

impl User {
    pub(super) fn new() -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
            variables: Vec::new(),
        }
    }

    /// A user of this `pspd dev`.
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self::new().with("PSP_DATA", cluster.folder())
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.home.path().join(file)
    }

    /// Writes a file that only its owner may read.
    pub(super) fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(file), content).unwrap();
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(self.path(file), private).unwrap();
    }

    fn program(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("HOME", self.home.path())
            .envs(self.variables.iter().cloned())
            .current_dir(self.home.path())
            .stdin(Stdio::null());
        command
    }

    /// `pspd` with the words of this line.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = self.program(PSPD);
        command.args(line.split(' '));
        command
    }

    pub(super) fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// All that the command writes to a terminal of 60 columns.
    pub(super) fn at_terminal(&self, line: &str) -> String {
        let line = format!("stty cols 60 rows 24; '{PSPD}' {line}");
        let done = self
            .program("script")
            .args(["-qc", &line, "/dev/null"])
            .output();
        String::from_utf8(done.expect("`script` of util-linux is installed").stdout).unwrap()
    }

    /// The standard output of a command that must succeed.
    pub(super) fn text(&self, line: &str) -> String {
        let done = self.run(line);
        assert!(done.status.success(), "{line}: {done:?}");
        String::from_utf8(done.stdout)
            .unwrap()
            .trim_end()
            .to_owned()
    }

    /// Runs a command that must succeed and print this text among others.
    #[track_caller]
    pub(super) fn prints(&self, line: &str, part: &str) {
        assert_contains(&self.text(line), &[part]);
    }

    /// Runs a command that must end with this code and have this text on standard error.
    #[track_caller]
    pub(super) fn complains(&self, line: &str, code: i32, part: &str) {
        assert_contains(&self.ends(line, code), &[part]);
    }

    pub(super) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(line)).unwrap()
    }

    /// The standard error of a command that must end with this code.
    pub(super) fn ends(&self, line: &str, code: i32) -> String {
        let done = self.run(line);
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
        String::from_utf8(done.stderr).unwrap()
    }
}
