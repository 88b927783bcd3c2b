//! The provider `kubernetes`, against a mock of the API server on a loopback port.

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;
use crate::scale::kubernetes::Kubernetes;
use crate::scale::provider::Provider as _;
use environment::config::KubernetesConfig;

const SET: &str = "/apis/apps/v1/namespaces/shop/statefulsets/psp/scale";
const EDGES: &str = "/apis/apps/v1/namespaces/shop/deployments/psp-edge/scale";
const CLAIM: &str = "/api/v1/namespaces/shop/persistentvolumeclaims/data-psp-4";

/// One scale, which both objects share, and one claim.
#[derive(Default)]
struct State {
    token: String,
    replicas: u64,
    version: u64,
    /// Another client changes the scale after each read.
    is_contended: bool,
    has_claim: bool,
    /// The requests that changed something.
    changes: Vec<String>,
}

impl State {
    fn answer(&mut self, head: &str, body: &Value) -> (u16, Value) {
        let refuse = |status, message: &str| (status, json!({ "message": message }));
        if !head.contains(&format!("authorization: Bearer {}\r\n", self.token)) {
            return refuse(401, "Unauthorized");
        }
        let mut words = head.split(' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let version = self.version.to_string();
        match (method, path) {
            ("GET", SET | EDGES) => {
                self.version += u64::from(self.is_contended);
                let spec = json!({ "replicas": self.replicas });
                return (
                    200,
                    json!({"metadata": {"resourceVersion": version}, "spec": spec}),
                );
            }
            ("PATCH", _) if !head.contains("application/merge-patch+json") => {
                return refuse(415, "unknown format");
            }
            ("PATCH", _) if body["metadata"]["resourceVersion"] != version => {
                return refuse(409, "the object has been modified");
            }
            ("PATCH", SET | EDGES) => self.replicas = body["spec"]["replicas"].as_u64().unwrap(),
            ("DELETE", CLAIM) if self.has_claim => self.has_claim = false,
            _ => return refuse(404, "not found"),
        }
        self.version += 1;
        self.changes.push(path.to_owned());
        (200, json!({}))
    }
}

struct Mock {
    provider: Kubernetes,
    state: Arc<Mutex<State>>,
    account: TempDir,
    _server: JoinSet<()>,
}

async fn serve(stream: TcpStream, state: &Mutex<State>) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let (status, json) = state.lock().answer(&head, &body);
    let answer = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{json}");
    stream.write_all(answer.as_bytes()).await.unwrap();
}

async fn mock(replicas: u64) -> Mock {
    let account = tempfile::tempdir().unwrap();
    std::fs::write(account.path().join("token"), "first-token\n").unwrap();
    std::fs::write(account.path().join("namespace"), "shop").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let provider = Kubernetes(KubernetesConfig {
        stateful_set: "psp".to_owned(),
        edge_deployment: Some("psp-edge".to_owned()),
        api: Some(format!("http://{}", listener.local_addr().unwrap())),
        service_account: account.path().to_owned(),
        ..KubernetesConfig::default()
    });
    let state = Arc::new(Mutex::new(State {
        token: "first-token".to_owned(),
        replicas,
        has_claim: true,
        ..State::default()
    }));
    let (mut server, shared) = (JoinSet::new(), Arc::clone(&state));
    server.spawn(async move {
        loop {
            serve(listener.accept().await.unwrap().0, &shared).await;
        }
    });
    Mock {
        provider,
        state,
        account,
        _server: server,
    }
}

#[tokio::test]
async fn growing_raises_the_scale_once_and_never_lowers_it() {
    let (mock, mut survey) = (mock(3).await, survey(&region(3), 0));
    for wanted in [5, 5, 4] {
        mock.provider.grow(&survey, wanted).await.unwrap();
    }
    assert_eq!(mock.state.lock().replicas, 5);
    // None of the five edges is counted, because none answers.
    mock.provider.set_edges(&survey, 2).await.unwrap();
    assert_eq!(mock.state.lock().changes, [SET]);
    survey.edges.count = 5;
    mock.provider.set_edges(&survey, 2).await.unwrap();
    assert_eq!(mock.state.lock().changes, [SET, EDGES]);
}

#[tokio::test]
async fn pods_that_keep_failing_are_not_ordered_for_ever() {
    let mut status = region(3);
    let lost = |id| NodeStatus {
        reachable: false,
        lost: true,
        ..node(id)
    };
    status.nodes.extend((4..=6).map(lost));
    let mock = mock(6).await;
    mock.provider.grow(&survey(&status, 0), 4).await.unwrap();
    assert_eq!(mock.state.lock().replicas, 6);
}

#[tokio::test]
async fn a_decider_that_was_paused_stops_no_pod() {
    let (mock, mut survey) = (mock(7).await, survey(&drained(), 0));
    survey.taken = survey
        .taken
        .and_then(|now| now.checked_sub(Duration::from_secs(30)));
    mock.provider.release(&survey, &node(5)).await.unwrap_err();
    let state = mock.state.lock();
    assert_eq!((state.replicas, state.has_claim), (7, true));
}

#[tokio::test]
async fn the_pod_of_a_lost_node_takes_an_ordinal_unless_it_was_scaled_away() {
    let mut status = region(3);
    status.nodes.push(NodeStatus {
        reachable: false,
        lost: true,
        ..node(4)
    });
    for (before, after) in [(4, 5), (3, 4)] {
        let mock = mock(before).await;
        mock.provider.grow(&survey(&status, 0), 4).await.unwrap();
        assert_eq!(mock.state.lock().replicas, after);
    }
}

#[tokio::test]
async fn releasing_lowers_the_scale_then_deletes_the_claim_and_can_be_repeated() {
    let (mock, survey) = (mock(5).await, survey(&drained(), 0));
    for _ in 0..2 {
        mock.provider.release(&survey, &node(5)).await.unwrap();
    }
    assert_eq!(mock.state.lock().replicas, 4);
    assert_eq!(mock.state.lock().changes, [SET, CLAIM]);
}

#[tokio::test]
async fn only_the_highest_ordinal_goes_whatever_its_id_is() {
    let (mock, mut status) = (mock(11).await, drained());
    "psp-10.psp-peers:7500".clone_into(&mut status.nodes[1].peer);
    "psp-edge-11:7500".clone_into(&mut status.nodes[2].peer);
    let survey = survey(&status, 0);
    assert_eq!(mock.provider.next_to_go(&survey), Ok(2));
    let refused = mock.provider.release(&survey, &node(5)).await.unwrap_err();
    assert!(refused.contains("would also stop node 2"), "{refused}");
    assert!(mock.state.lock().changes.is_empty());
}

#[tokio::test]
async fn a_scale_that_another_client_changes_is_not_overwritten_and_keeps_its_claim() {
    let (mock, survey) = (mock(5).await, survey(&drained(), 0));
    mock.state.lock().is_contended = true;
    let refused = mock.provider.release(&survey, &node(5)).await.unwrap_err();
    assert!(
        refused.ends_with("409 Conflict: the object has been modified"),
        "{refused}"
    );
    assert!(mock.state.lock().changes.is_empty());
}

#[tokio::test]
async fn a_rotated_token_is_used_and_no_token_is_in_an_error() {
    let (mock, survey) = (mock(3).await, survey(&region(3), 0));
    "second-token".clone_into(&mut mock.state.lock().token);
    let refused = mock.provider.grow(&survey, 4).await.unwrap_err();
    assert!(
        refused.contains("401") && !refused.contains("first-token"),
        "{refused}"
    );
    std::fs::write(mock.account.path().join("token"), "second-token").unwrap();
    mock.provider.grow(&survey, 4).await.unwrap();
}
