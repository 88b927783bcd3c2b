//! How a command chooses among addresses: silent ones, and those that the cluster declares.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use kit::until;

use super::user::User;
use crate::support::start_regions;

const NOT_FOUND: &str =
    "404 Not Found\r\n\r\n{\"error\":\"No session\",\"code\":\"session_not_found\"}";

/// A server that responds only when the test does.
struct Server {
    url: String,
    connections: Receiver<TcpStream>,
}

impl Server {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, connections) = sync_channel(8);
        std::thread::spawn(move || while sender.send(listener.accept().unwrap().0).is_ok() {});
        Self { url, connections }
    }

    /// Reads the next request, which ends with this text.
    fn receive(&self, end: &str) -> (TcpStream, String) {
        let stream = self.connections.recv_timeout(Duration::from_secs(15));
        let (mut stream, mut request) = (stream.expect("a request arrives"), String::new());
        while !request.ends_with(end) {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            request.push(char::from(byte[0]));
        }
        (stream, request)
    }

    fn serve(&self, response: &str) {
        respond(self.receive("\r\n\r\n").0, response);
    }
}

fn respond(mut stream: TcpStream, response: &str) {
    stream
        .write_all(format!("HTTP/1.0 {response}").as_bytes())
        .unwrap();
}

fn user_of(servers: &[Server]) -> User {
    let urls: Vec<_> = servers.iter().map(|server| server.url.as_str()).collect();
    User::new()
        .with("PSP_ENDPOINT", urls.join(","))
        .with("PSP_API_KEY", "psp_key")
}

#[test]
fn a_read_passes_three_silent_addresses_within_seconds() {
    let servers = [(); 4].map(|()| Server::new());
    let user = user_of(&servers);
    std::thread::scope(|scope| {
        scope.spawn(|| user.ends("session ls --timeout 10", 6));
        servers[3].serve(NOT_FOUND);
    });
}

#[test]
fn a_raced_save_has_one_key_and_uses_it_up_even_if_nothing_changed() {
    let servers = [(); 2].map(|()| Server::new());
    let user = user_of(&servers);
    user.write("state.json", "{}");
    std::thread::scope(|scope| {
        scope.spawn(|| user.ends("session save shop state.json --timeout 10", 7));
        let (slow, first) = servers[0].receive("{}");
        let (_silent, second) = servers[1].receive("{}");
        respond(
            slow,
            "200 OK\r\nPreference-Applied: skip-unchanged\r\n\r\n{}",
        );
        let (again, third) = servers[0].receive("{}");
        respond(
            again,
            "423 Locked\r\n\r\n{\"error\":\"Locked\",\"code\":\"locked\"}",
        );
        let key = first
            .lines()
            .find(|line| line.starts_with("idempotency-key"));
        assert!(!first.contains("handling=strict"), "{first}");
        for retry in [second, third] {
            assert!(
                retry.contains(key.unwrap()) && retry.contains("handling=strict"),
                "{retry}"
            );
        }
    });
}

#[test]
fn a_command_goes_on_at_a_discovered_address_unless_that_is_turned_off() {
    let servers = [(); 2].map(|()| Server::new());
    let user = user_of(&servers[..1]);
    let [given, other] = &servers;
    let refusal = format!(
        "503 Unavailable\r\nPSP-Endpoints: {}, {}\r\n\r\n",
        given.url, other.url
    );
    std::thread::scope(|scope| {
        scope.spawn(|| user.ends("session ls --timeout 10", 6));
        let (stream, request) = given.receive("\r\n\r\n");
        assert!(request.contains("psp-discover"), "{request}");
        respond(stream, &refusal);
        other.serve(NOT_FOUND);
    });
    let user = user.with("PSP_NO_DISCOVERY", "1");
    std::thread::scope(|scope| {
        scope.spawn(|| user.ends("session ls --timeout 10", 4));
        given.serve(&refusal);
    });
    other.connections.try_recv().unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regions_declare_their_addresses_and_a_pin_excludes_some() {
    let cluster = start_regions("eu-us=2,us-ap=2,eu-ap=2").await;
    let [eu, us, ap] = [0, 1, 2].map(|node| cluster.node(node).http);
    let http = client::builder().no_proxy().build().unwrap();
    let listed = async |header: &str| {
        let request = http.get(format!("{eu}/api/v2/sessions/@none"));
        let request = request.bearer_auth(cluster.key("payg")).header(header, "1");
        let response = request.send().await.unwrap();
        let list = response.headers().get("psp-endpoints");
        list.map(|list| list.to_str().unwrap().to_owned())
    };
    let all = until("the addresses are listed", async || {
        listed("psp-discover").await
    })
    .await;
    assert_eq!(all, format!("{ap}, {eu}, {us}"));
    assert_eq!(listed("x-other").await, None);
    cluster.run("tenant set payg --regions eu,us");
    let pinned = format!("{ap};excluded, {eu}, {us}");
    until("the pin excludes a region", async || {
        listed("psp-discover").await.filter(|list| *list == pinned)
    })
    .await;
}
