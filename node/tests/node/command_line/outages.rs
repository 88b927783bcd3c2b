//! Servers that stay silent, hang up or are cut off: exit codes, `--timeout`, and the progress line.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use model::status::{ClusterStatus, GroupStatus, NodeStatus, RegionStatus, ReplicaStatus};
use serde_json::json;

use super::user::User;
use crate::support::assert_contains;

/// A listener that answers nothing, and a user of it.
fn silent_server() -> (TcpListener, User) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let user = User::new()
        .with("PSP_ENDPOINT", url)
        .with("PSP_API_KEY", "psp_key");
    user.write("state.json", "{}");
    (listener, user)
}

#[test]
fn a_timeout_ends_a_read_with_4_and_a_write_with_5() {
    let (_listener, user) = silent_server();
    user.complains("session ls --timeout 200ms", 4, "200ms");
    user.ends("session watch @shop --timeout 0.2", 4);
    let save = "session save shop state.json --timeout 1";
    user.complains(save, 5, "may have been");
}

#[test]
fn a_broken_connection_ends_a_read_with_4_and_a_write_with_5() {
    let (listener, user) = silent_server();
    for (line, requests, has_key, code) in [
        ("session get @shop", 1, false, 4),
        // Repeating this one could create a second session.
        ("session put state.json", 1, false, 5),
        ("session save shop state.json", 2, true, 5),
        ("session save shop state.json --if-absent", 2, true, 5),
        ("session save shop state.json --if-match 1.1", 2, true, 5),
        // And this one could erase a later session of the name.
        ("session erase @shop", 1, false, 5),
    ] {
        std::thread::scope(|scope| {
            scope.spawn(|| user.ends(line, code));
            for attempt in 0..requests {
                let mut head = [0; 4096];
                let length = listener.accept().unwrap().0.read(&mut head).unwrap();
                let head = String::from_utf8_lossy(&head[..length]);
                assert_eq!(head.contains("idempotency-key"), has_key, "{line}");
                assert_eq!(head.contains("handling=strict"), attempt > 0, "{line}");
            }
        });
    }
}

#[test]
fn a_save_at_the_limit_of_keys_is_sent_once_without_a_key() {
    let (listener, user) = silent_server();
    let receive = || {
        let (mut stream, mut request) = (listener.accept().unwrap().0, Vec::new());
        while !request.ends_with(b"{}") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            request.extend(byte);
        }
        (
            stream,
            String::from_utf8_lossy(&request).contains("idempotency-key"),
        )
    };
    std::thread::scope(|scope| {
        scope.spawn(|| user.ends("session save shop state.json --timeout 20", 5));
        let (mut stream, has_key) = receive();
        assert!(has_key);
        let refusal = b"HTTP/1.0 429 Too Many Requests\r\n\r\n{\"error\":\"Too many\",\"code\":\"too_many_requests\"}";
        stream.write_all(refusal).unwrap();
        drop(stream);
        assert!(!receive().1);
    });
    listener.set_nonblocking(true).unwrap();
    listener.accept().unwrap_err();
}

#[test]
fn progress_is_shown_after_a_second_and_only_at_a_terminal() {
    let (_listener, user) = silent_server();
    let slow = user.at_terminal("session ls --timeout 3");
    assert!(slow.contains(" s, working on `session ls`"), "{slow:?}");
    assert!(slow.contains("\r\u{1b}[Kpspd: error"), "{slow:?}");
    let quick = user.at_terminal("session ls --timeout 10ms");
    assert!(!quick.contains("working"), "{quick:?}");
    let piped = user.ends("session ls --timeout 1500ms", 4);
    assert_eq!(piped.lines().count(), 1, "{piped:?}");
    assert!(!piped.contains('\u{1b}'), "{piped:?}");
}

/// Plays an admin listener until the test ends. It always has this status, and accepts any change as one to 8 shards.
fn play_admin(listener: TcpListener, status: &ClusterStatus) {
    let status = json!(status);
    let changed = json!({"region": "eu", "shards": 6, "wanted_shards": 8, "canceled_splits": 4});
    std::thread::spawn(move || {
        loop {
            let (mut stream, mut request) = (listener.accept().unwrap().0, Vec::new());
            let mut read_to = |end: &[u8]| {
                while !request.ends_with(end) {
                    let mut byte = [0];
                    stream.read_exact(&mut byte).unwrap();
                    request.extend(byte);
                }
                request.starts_with(b"POST")
            };
            let is_change = read_to(b"\r\n\r\n");
            if is_change {
                read_to(b"}");
            }
            let body = if is_change { &changed } else { &status };
            let answer = format!("HTTP/1.0 200 OK\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
}

#[test]
fn a_wait_for_splits_leaves_a_node_that_answers_but_is_cut_off() {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let url = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
    let urls = listeners.each_ref().map(url);
    // Node 1 is cut off. It has missed the splits, and still names the last leader.
    for (own, listener) in (1_u64..).zip(listeners) {
        let node = |(id, admin): (u64, &String)| NodeStatus {
            id,
            admin: admin.clone(),
            reachable: (id == 1) == (own == 1),
            ..NodeStatus::default()
        };
        let voter = |node| ReplicaStatus {
            node,
            role: "voter".to_owned(),
            ..ReplicaStatus::default()
        };
        let status = ClusterStatus {
            node: own,
            nodes: (1..).zip(&urls).map(node).collect(),
            groups: vec![GroupStatus {
                group: "meta".to_owned(),
                leader: Some(2),
                replicas: (1..=3).map(voter).collect(),
                ..GroupStatus::default()
            }],
            regions: vec![RegionStatus {
                name: "eu".to_owned(),
                shards: if own == 1 { 6 } else { 8 },
                wanted_shards: 8,
                ..RegionStatus::default()
            }],
            ..ClusterStatus::default()
        };
        play_admin(listener, &status);
    }
    let user = User::new().with("PSP_ADMIN", &urls[0]);
    let said = user.ends("cluster shards 8 --wait --timeout 20", 0);
    assert_contains(&said, &["region eu has 8 shards", "canceled: 4"]);
}
