//! Commands behind a proxy, and with one in front of the cluster.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::user::User;
use crate::support::assert_contains;

/// A proxy that refuses one request with this status. Returns its address, and then the head of the request.
fn refusing(status: &'static str) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let thread = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head = lines.take_while(|line| !line.is_empty()).collect();
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 6\r\n\r\n<html>");
        stream.write_all(answer.as_bytes()).unwrap();
        drop(std::io::copy(&mut stream, &mut std::io::sink()));
        head
    });
    (address, thread)
}

#[test]
fn a_proxy_gets_a_tunnel_and_no_key_and_its_refusal_is_named() {
    let (address, head) = refusing("407 Proxy Authentication Required");
    let user = User::new()
        .with("PSP_API_KEY", "psp_key")
        .with("HTTPS_PROXY", format!("me:hidden@{address}"));
    let said = user.ends("session ls --endpoint https://psp.test", 4);
    assert_contains(&said, &[&address, "nothing was sent", "authorization"]);
    let head = head.join().unwrap();
    assert_contains(&head, &["CONNECT psp.test:443", "Basic bWU6aGlkZGVu"]);
    assert!(!said.contains("hidden") && !head.contains("psp_key"));
}

#[test]
fn an_error_of_a_proxy_in_front_says_whether_the_write_may_have_been_applied() {
    let user = User::new().with("PSP_API_KEY", "psp_key");
    user.write("state.json", "{}");
    for (status, exit, advice) in [
        ("413 Request Entity Too Large", 7, "client_max_body_size"),
        ("502 Bad Gateway", 5, "may have been"),
    ] {
        let (address, _head) = refusing(status);
        let said = user.ends(
            &format!("session put state.json --endpoint http://{address}"),
            exit,
        );
        assert_contains(&said, &["proxy", advice]);
    }
}
