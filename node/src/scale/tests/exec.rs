//! The provider `exec`, with small shell scripts as the operator's program.

use tokio::io::AsyncReadExt as _;

use super::*;
use crate::scale::exec::Exec;
use crate::scale::provider::Provider as _;

/// A program that runs `script` with `argument` as `$0`.
fn program(script: &str, argument: &str) -> Exec {
    Exec::new(["sh", "-c", script, argument].map(str::to_owned).to_vec())
}

#[tokio::test]
async fn the_program_gets_the_request_in_variables_and_its_arguments_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a $name; with spaces");
    let script = "env | sed -n 's/^PSP_SCALE_//p' | LC_ALL=C sort | tr '\\n' ' ' > \"$0\"";
    let exec = program(script, file.to_str().unwrap());
    exec.grow(&survey(&region(3), 0), 5).await.unwrap();
    assert_eq!(
        std::fs::read_to_string(&file).unwrap(),
        "ACTION=add LOST=0 PRESENT=3 REGION=eu WANTED=5 "
    );
    let survey = survey(&drained(), 0);
    exec.release(&survey, &node(5)).await.unwrap();
    assert_eq!(
        std::fs::read_to_string(&file).unwrap(),
        "ACTION=remove LOST=0 NODE_ADMIN= NODE_ID=5 NODE_PEER=psp-4.psp-peers:7500 NODE_ZONE= PRESENT=5 REGION=eu WANTED=4 "
    );
}

#[tokio::test]
async fn a_program_that_fails_or_is_missing_is_an_error() {
    let survey = survey(&region(3), 0);
    let failed = program("exit 3", "").grow(&survey, 4).await;
    assert_eq!(failed.unwrap_err(), "sh (add) ended with exit status: 3");
    let missing = Exec::new(vec!["/no/such/program".to_owned()]);
    let failed = missing.grow(&survey, 4).await.unwrap_err();
    assert!(failed.starts_with("cannot run /no/such/"), "{failed}");
}

#[tokio::test]
async fn a_program_that_hangs_is_killed_with_its_children() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    let (kind, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU);
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, kind, mode, 0).unwrap();
    let options = tokio::net::unix::pipe::OpenOptions::new();
    let mut receiver = options.open_receiver(&pipe).unwrap();
    let script = "(echo begun; tail -f /dev/null) > \"$0\" & wait";
    let mut exec = program(script, pipe.to_str().unwrap());
    exec.timeout = Duration::from_secs(2);
    let failed = exec.grow(&survey(&region(3), 0), 4).await.unwrap_err();
    assert!(failed.ends_with("was killed"), "{failed}");
    // The pipe ends when the last child has.
    let mut text = String::new();
    let read = tokio::time::timeout(Duration::from_secs(10), receiver.read_to_string(&mut text));
    read.await.unwrap().unwrap();
    assert_eq!(text, "begun\n");
}

#[test]
fn the_newest_node_of_the_largest_zone_goes_first() {
    let mut status = region(4);
    for (node, zone) in status.nodes.iter_mut().zip(["a", "b", "a", "c"]) {
        zone.clone_into(&mut node.zone);
    }
    assert_eq!(program("", "").next_to_go(&survey(&status, 0)), Ok(3));
}
