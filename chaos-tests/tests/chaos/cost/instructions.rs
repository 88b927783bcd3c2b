//! Counts the processor instructions of writes and reads. `write-path` carries them out in memory, each kind on a
//! thread of its own, and `valgrind` counts by thread.
//!
//! The counts are those of a build with test hooks, so they compare only with each other. Also, SHA-256 has no instructions
//! of its own under `valgrind`. Two counts of the same program differ by a thousandth, because keys and nonces are
//! random.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};

/// The program with the requests. See its source.
const WRITE_PATH: &str = env!("CARGO_BIN_EXE_write-path");
/// The kinds of its requests, in order.
const KINDS: [&str; 5] = [
    "a write of an empty document",
    "a write of 4 KiB",
    "a read of 4 KiB",
    "a save of 64 KiB by name, in Playwright's form",
    "a load of 64 KiB by name, converted to Playwright's form",
];
const REQUESTS: u32 = 100;

/// A running count.
pub(super) struct Counting {
    child: Child,
    /// `valgrind` writes a file for each thread.
    _folder: tempfile::TempDir,
}

impl Counting {
    pub(super) fn begin() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        // Since Linux 6.4, a program can read its auxiliary vector with `prctl`. It gets the real one, which names a
        // page that does not exist under `valgrind`. If that call fails, as on an older Linux, the program reads the
        // vector that `valgrind` has prepared.
        let child = Command::new("strace")
            .args(["-f", "--seccomp-bpf", "-o", "/dev/null"])
            .args(["-e", "trace=prctl", "-e", "inject=prctl:error=EINVAL"])
            .args(["valgrind", "--tool=exp-bbv", "--instr-count-only=yes"])
            .arg(format!("--bb-out-file={}/counts", folder.path().display()))
            .args([WRITE_PATH, &REQUESTS.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        Self {
            _folder: folder,
            child: child.expect("strace and valgrind are installed (`make measure` does it)"),
        }
    }

    /// The mean number of instructions for each kind.
    pub(super) fn end(self) -> BTreeMap<String, u32> {
        let counted = self
            .child
            .wait_with_output()
            .expect("the program is our child");
        let said = String::from_utf8_lossy(&counted.stderr);
        let threads: Vec<u32> = said
            .lines()
            .filter_map(|line| line.split_once("Total instructions: "))
            .filter_map(|(_, count)| count.trim().parse().ok())
            .collect();
        assert!(
            counted.status.success() && threads.len() > KINDS.len(),
            "valgrind ({}; `make measure` installs it) said:\n{said}",
            counted.status
        );
        // Threads that the service starts come first.
        let ours = &threads[threads.len() - KINDS.len()..];
        let means = ours.iter().map(|count| count / REQUESTS);
        KINDS.map(str::to_owned).into_iter().zip(means).collect()
    }
}

/// What the counts depend on besides the code: the compiler with its settings and target, and `valgrind`, because each
/// version simulates another processor.
pub(super) fn tools() -> String {
    let print = |program: &str, option: &str| {
        let mut asked = Command::new(program);
        // `rust-toolchain.toml` is in a folder above this one.
        asked.arg(option).current_dir(env!("CARGO_MANIFEST_DIR"));
        let said = asked.output().expect("the tool is installed");
        String::from_utf8_lossy(&said.stdout).trim().to_owned()
    };
    let compiler = print("rustc", "-vV");
    let host = compiler.lines().find_map(|it| it.strip_prefix("host: "));
    let release = compiler.lines().next().unwrap_or_default();
    let (host, settings) = (host.unwrap_or_default(), env!("COMPILED_WITH").trim());
    let counter = print("valgrind", "--version");
    format!("{release}, {host}, {settings}, {counter}")
}
