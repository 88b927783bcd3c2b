//! A `pspd` program to measure, with the settings of its nodes. They belong together, because an older program rejects
//! newer settings.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

/// A program and its settings, written as `PATH[,KEY=VALUE]...`.
#[derive(Clone, Debug)]
pub struct Program {
    /// Its absolute path.
    pub path: PathBuf,
    settings: Vec<String>,
}

impl Program {
    /// Returns the command that runs a region on this machine. Each node gets the threads that it would choose on a machine
    /// with its share of the processors, unless the settings say otherwise.
    pub(crate) fn dev(&self, nodes: u16, port: u16, data: &Path) -> Command {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = processors.div_ceil(nodes.max(1).into());
        let mut command = Command::new(&self.path);
        command
            .args(["dev", "--nodes", &nodes.to_string()])
            .args(["--port", &port.to_string(), "--data"])
            .arg(data)
            .args(["--set", &format!("worker_threads={threads}")])
            .args(self.settings.iter().flat_map(|setting| ["--set", setting]));
        command
    }
}

impl FromStr for Program {
    type Err = std::io::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split(',');
        Ok(Self {
            path: std::path::absolute(parts.next().unwrap_or_default())?,
            settings: parts.map(str::to_owned).collect(),
        })
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        self.settings
            .iter()
            .try_for_each(|setting| write!(f, ",{setting}"))
    }
}

#[test]
fn the_nodes_get_the_settings_after_the_path() {
    let program: Program = "/pspd,a=1,b=2".parse().unwrap();
    let command = program.dev(3, 7300, Path::new("data"));
    assert_eq!(command.get_program(), "/pspd");
    assert!(
        command
            .get_args()
            .skip(9)
            .eq(["--set", "a=1", "--set", "b=2"])
    );
    assert_eq!(program.to_string(), "/pspd,a=1,b=2");
}
