//! Counts the system calls of a write and of a read: `strace` traces a region of one node that gets one request at a
//! time.
//!
//! A node has background work, too, and does more of it between two requests if the machine is busy. It affects some
//! requests and not others, so only the quarter with the fewest calls counts. What only some requests do is therefore
//! not seen. Syncs are counted, but replaced by an immediate success: a slow disk would leave more time for background
//! work.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chaos_tests::rig::command::run;
use chaos_tests::run::{create_sessions, start};
use chaos_tests::workload::Document;
use kit::Cluster;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::PSPD;

/// Number of writes, and of the reads that follow.
const REQUESTS: usize = 500;
/// Number of requests that count.
const COUNTED_REQUESTS: usize = REQUESTS / 4;
/// Number of sessions, which are used in turn. Each one takes a limited number of writes in a minute.
const SESSIONS: usize = 10;
/// Size of a document. Head and body of the request arrive together.
const DOCUMENT_BYTES: usize = 2048;
/// Calls for waiting, waking threads and memory. Their number depends on other load. With `?`, a call may be missing on
/// a machine.
const IGNORED_CALLS: &str = "?futex,?epoll_wait,?epoll_pwait,?sched_yield,?restart_syscall,?clock_gettime,\
    ?madvise,?mmap,?munmap,?mremap,?mprotect,?brk";

/// The mean number of each call in a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Calls(BTreeMap<String, f64>);

impl Calls {
    pub(super) fn of<'a>(calls: impl IntoIterator<Item = (&'a str, f64)>) -> Self {
        let calls = calls.into_iter();
        Self(
            calls
                .map(|(name, often)| (name.to_owned(), often))
                .collect(),
        )
    }

    pub(super) fn total(&self) -> f64 {
        self.0.values().sum()
    }

    /// The means of the requests with the fewest calls.
    fn least(mut requests: Vec<Vec<&str>>) -> Self {
        requests.sort_by_key(Vec::len);
        assert_eq!(requests.len(), REQUESTS, "strace must see each request");
        requests.truncate(COUNTED_REQUESTS);
        let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
        for name in requests.iter().flatten() {
            *counts.entry(name).or_default() += 1;
        }
        let mean = |count: u32| f64::from(count) / requests.len() as f64;
        Self::of(counts.into_iter().map(|(name, count)| (name, mean(count))))
    }
}

impl fmt::Display for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let calls = self
            .0
            .iter()
            .map(|(name, often)| format!("{often:.2} {name}"));
        let calls: Vec<_> = calls.collect();
        write!(f, "{:.2} ({})", self.total(), calls.join(", "))
    }
}

/// Measures each kind of request.
pub(super) async fn measure() -> BTreeMap<String, Calls> {
    let folder = tempfile::tempdir().expect("a folder");
    let record = folder.path().join("calls");
    let traced = traced(folder.path(), &record);
    let mut cluster = start(Cluster::new(traced).with_nodes(1)).await;
    let sessions = create_sessions(&cluster, SESSIONS, None).await;
    let (gateway, key) = (cluster.nodes().remove(0).http, cluster.api_key());
    let document = Document::new(0);
    for number in 0..2 * REQUESTS {
        let session = &sessions[number % SESSIONS];
        let url = format!("{gateway}/api/v2/sessions/{session}");
        let request = if number < REQUESTS {
            let body = document.body(&document.name(0, number as u64), DOCUMENT_BYTES);
            let request = cluster.http.request(Method::PUT, url).json(&body);
            request.header("prefer", "return=minimal")
        } else {
            cluster.http.request(Method::GET, url)
        };
        let answer = request.bearer_auth(&key).send().await;
        let answer = answer.expect("the node answers");
        assert_eq!(answer.status(), StatusCode::OK);
        answer.bytes().await.expect("the answer is complete");
    }
    cluster.stop().await;
    let record = std::fs::read_to_string(record).expect("strace has written");
    let of = |method| Calls::least(requests(&record, method));
    let (write, read) = (of("PUT"), of("GET"));
    [("a write".to_owned(), write), ("a read".to_owned(), read)].into()
}

/// Creates a program that runs `pspd` under `strace`, which writes to the file `record`. It has the process id of
/// `pspd`, so that signals reach the node.
///
/// `prctl` is skipped: with it the node closes its memory to debuggers, and only root's `strace` could read requests.
fn traced(folder: &Path, record: &Path) -> String {
    let may_trace = run("strace", &["-D", "-o", "/dev/null", "true"]);
    may_trace.expect("strace is installed (`make measure` does it) and permitted");
    let program = folder.join("traced");
    let text = format!(
        "#!/bin/sh\n\
        exec strace -D -f --seccomp-bpf -y -s 32 -o '{}' -e 'trace=!{IGNORED_CALLS}' -e inject=fsync,fdatasync,prctl:retval=0 '{PSPD}' \"$@\"\n",
        record.display()
    );
    std::fs::write(&program, text).expect("the folder is ours");
    let runs = std::fs::Permissions::from_mode(0o700);
    std::fs::set_permissions(&program, runs).expect("the file is ours");
    program.to_str().expect("the path is UTF-8").to_owned()
}

/// For each request with this method, the calls from its arrival until the next request.
fn requests<'a>(record: &'a str, method: &str) -> Vec<Vec<&'a str>> {
    const PATH: &str = " /api/v2/sessions/";
    let wanted = format!("\"{method}{PATH}");
    let mut requests: Vec<Vec<&str>> = Vec::new();
    let mut is_wanted = false;
    for line in record.lines() {
        // The line begins with the thread's id.
        let call = line.trim_start_matches(|it: char| it.is_ascii_digit() || it == ' ');
        let arrives = call.contains(PATH);
        if arrives {
            is_wanted = call.contains(&wanted);
            if is_wanted {
                requests.push(Vec::new());
            }
        }
        // A call that was interrupted by another thread's has a second line, `<... NAME resumed>`. Lines about signals
        // and ended threads begin with signs, too.
        let begins = call.starts_with(|it: char| it.is_ascii_alphabetic());
        let wakes = call.starts_with("write(") && call.contains("[eventfd]");
        if is_wanted && (begins || arrives) && !wakes {
            let name = call.trim_start_matches("<... ").split(['(', ' ']).next();
            requests.last_mut().expect("one is wanted").extend(name);
        }
    }
    requests
}

#[test]
fn calls_belong_to_the_request_that_arrived_last() {
    let record = r#"7  recvfrom(9<socket:[1]>, "GET /readyz HTTP/1.1"..., 8192, 0, NULL, NULL) = 90
7  recvfrom(9<socket:[1]>,  <unfinished ...>
8  statfs("/") = 0
7  <... recvfrom resumed>"PUT /api/v2/sessions/a"..., 8192, 0, NULL, NULL) = 90
8  write(4<anon_inode:[eventfd]>, "\1\0\0\0\0\0\0\0", 8) = 8
8  pwrite64(5</log>, "PSPL"..., 4096, 0) = 4096
8  --- SIGCHLD {si_signo=SIGCHLD} ---
7  recvfrom(9<socket:[1]>, "GET /api/v2/sessions/a"..., 8192, 0, NULL, NULL) = 90
7  writev(9<socket:[1]>, [{iov_base="HTTP/1.1 200 OK"..., iov_len=630}], 1) = 630
"#;
    assert_eq!(requests(record, "PUT"), [["recvfrom", "pwrite64"]]);
    assert_eq!(requests(record, "GET"), [["recvfrom", "writev"]]);
}
