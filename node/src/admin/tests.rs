//! Tests each request that the admin module lists, with a simulated node.

use std::sync::Arc;

use parking_lot::Mutex;

use super::*;
use environment::clock::SystemClock;

#[derive(Default)]
struct Fake {
    /// Whether another request reads the state.
    reading: bool,
    /// The names of the regions.
    regions: Vec<&'static str>,
    /// The records in the audit log.
    notes: Arc<Mutex<Vec<String>>>,
}

impl AdminApi for Fake {
    fn status(&self) -> ClusterStatus {
        let region = |(region, name): (u16, &&str)| model::status::RegionStatus {
            region,
            name: (*name).to_owned(),
            ..Default::default()
        };
        ClusterStatus {
            node: 7,
            regions: (0..).zip(&self.regions).map(region).collect(),
            ..ClusterStatus::default()
        }
    }

    async fn write_audit_record(&self, _: &str, what: &str, on: &str) {
        self.notes.lock().push(format!("{what}: {on}"));
    }

    async fn drop_deleted(&self) -> Result<api::admin::DroppedSessions, AdminError> {
        Ok(api::admin::DroppedSessions::default())
    }

    async fn master_key(&self) -> Result<MasterKeyStatus, AdminError> {
        Ok(MasterKeyStatus::default())
    }

    async fn use_master_key(&self, _: u32) -> Result<(), AdminError> {
        Ok(())
    }

    async fn change_region(&self, _: &str, _: RegionRequest) -> Result<(), AdminError> {
        Ok(())
    }

    async fn set_replicas(&self, _: RegionId, _: u16) -> Result<(), AdminError> {
        Ok(())
    }

    async fn set_shards(&self, _: RegionId, _: u16) -> Result<(), AdminError> {
        Ok(())
    }

    async fn region_status(&self) -> Result<RegionsReport, AdminError> {
        Ok(RegionsReport::default())
    }

    async fn scale(&self) -> Result<ScaleStatus, AdminError> {
        Err(AdminError::Unavailable("no decision".to_owned()))
    }

    async fn hashes(&self) -> Option<StateHashes> {
        (!self.reading).then(|| StateHashes {
            node: 7,
            ..StateHashes::default()
        })
    }

    fn unready(&self) -> Vec<String> {
        Vec::new()
    }

    fn scrub(&self) {}

    fn compact(&self) {}

    fn compact_report(&self) -> CompactReport {
        CompactReport {
            bytes_before: 20,
            bytes_after: 10,
            skipped: vec![("meta".to_owned(), "no room".to_owned())],
            ..CompactReport::default()
        }
    }

    fn scrub_report(&self) -> ScrubReport {
        ScrubReport {
            damage: 3,
            ..ScrubReport::default()
        }
    }

    fn repairs(&self) -> Vec<(String, String)> {
        vec![("meta".to_owned(), "a flipped bit".to_owned())]
    }

    async fn join_token(&self, terms: TokenTerms) -> Result<JoinToken, AdminError> {
        Ok(JoinToken {
            token: format!("token for {terms:?}"),
            id: String::new(),
        })
    }

    async fn join_tokens(&self) -> Result<JoinTokens, AdminError> {
        Ok(JoinTokens::default())
    }

    async fn revoke_join_token(&self, _: &str) -> Result<ListedJoinToken, AdminError> {
        Ok(ListedJoinToken::default())
    }

    async fn credentials(&self) -> ClusterCredentials {
        ClusterCredentials::default()
    }

    async fn upgrade(&self) -> Result<u16, AdminError> {
        Ok(7)
    }

    async fn remove(&self, _: NodeId, force: bool) -> Result<(), AdminError> {
        let no_such_node = || AdminError::Refused("no such node".into());
        force.then_some(()).ok_or_else(no_such_node)
    }

    async fn keep(&self, _: NodeId) -> Result<(), AdminError> {
        Err(AdminError::Upgrading("an older format".into()))
    }

    async fn drain(&self, _: NodeId) -> Result<(), AdminError> {
        Ok(())
    }

    async fn undrain(&self, _: NodeId) -> Result<(), AdminError> {
        Ok(())
    }

    async fn export(&self, _: &str, _: ExportRequest) -> Result<ByteStream, Failure> {
        Err(starting())
    }

    fn prove(&self, _: &[u8; 32], _: Option<u32>) -> Result<(u32, [u8; 32]), Failure> {
        Err(starting())
    }

    fn backups(&self) -> Result<BackupStatus, AdminError> {
        Ok(BackupStatus::default())
    }

    async fn compare_backup(&self, _: Bytes) -> Result<Compared, AdminError> {
        Ok(Compared {
            sessions: Vec::new(),
        })
    }

    async fn check_backup(&self, _: Bytes) -> Result<Vec<Unopened>, Failure> {
        Ok(Vec::new())
    }

    async fn restore(&self, _: &str, _: Bytes) -> Result<u64, Failure> {
        Ok(0)
    }
}

async fn ask(hooks: &Hooks<Fake>, method: Method, path: &str, body: &str) -> (u16, String) {
    let body = Bytes::copy_from_slice(body.as_bytes());
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let request = AdminRequest {
        method,
        path: path.into(),
        query: query.into(),
        body,
        actor: "a test".into(),
    };
    match hooks.admin(request).await {
        AdminReply::Json { status, text } => (status, text),
        AdminReply::NotFound => (404, String::new()),
    }
}

#[tokio::test]
async fn every_request_of_the_table_has_its_answer() {
    let hooks = Hooks::new(Registry::install(&SystemClock).unwrap());
    assert_eq!(hooks.unready(), ["starting"]);
    assert_eq!(ask(&hooks, Method::GET, "cluster", "").await.0, 503);
    hooks.attach(Fake::default());
    assert!(hooks.unready().is_empty());
    let (status, text) = ask(&hooks, Method::GET, "cluster", "").await;
    assert!(status == 200 && text.contains("\"node\":7"), "{text}");
    let (status, text) = ask(&hooks, Method::GET, "hashes", "").await;
    assert!(status == 200 && text.contains("\"groups\":[]"), "{text}");
    let body = r#"{"minutes":60}"#;
    let (status, text) = ask(&hooks, Method::POST, "join-tokens", body).await;
    assert!(status == 201 && text.contains("3600s"), "{text}");
    let body = r#"{"minutes":60,"role":"edge","region":3}"#;
    let (_, text) = ask(&hooks, Method::POST, "join-tokens", body).await;
    assert!(text.contains("Edge") && text.contains('3'), "{text}");
    for wrong in [
        "",
        "{}",
        r#"{"minutes":0}"#,
        r#"{"minutes":5,"role":"king"}"#,
        r#"{"minutes":5,"region":60000}"#,
        r#"{"minutes":1441}"#,
        r#"{"minutes":1441,"uses":1}"#,
        r#"{"minutes":527041,"uses":2}"#,
        r#"{"minutes":18446744073709551615}"#,
        r#"{"minutes":5,"uses":0}"#,
        r#"{"minutes":5,"uses":10001}"#,
        r#"{"minutes":5,"x":1}"#,
    ] {
        assert_eq!(
            ask(&hooks, Method::POST, "join-tokens", wrong).await.0,
            400,
            "{wrong}"
        );
    }
    for (method, expected) in [(Method::POST, 202), (Method::GET, 200)] {
        let (status, text) = ask(&hooks, method, "scrub", "").await;
        assert_eq!(status, expected);
        let found = text.contains(r#""damage":3"#) && text.contains(r#""meta":"a flipped bit""#);
        assert!(found, "{text}");
    }
    for (method, expected) in [(Method::POST, 202), (Method::GET, 200)] {
        let (status, text) = ask(&hooks, method, "compact", "").await;
        assert_eq!(status, expected);
        let found = text.contains(r#""before":20"#) && text.contains(r#""meta":"no room""#);
        assert!(found, "{text}");
    }
    assert_eq!(
        ask(&hooks, Method::POST, "upgrade", "").await,
        (200, r#"{"format":7}"#.to_owned())
    );
    let (status, text) = ask(&hooks, Method::DELETE, "nodes/9", "").await;
    assert!(status == 400 && text.contains("no such node"), "{text}");
    let (status, text) = ask(&hooks, Method::DELETE, "nodes/9?force=true", "").await;
    assert!(status == 200 && text.contains("leaving"), "{text}");
    let (status, text) = ask(&hooks, Method::POST, "nodes/9/keep", "").await;
    assert!(status == 503 && text.contains("upgrading"), "{text}");
    for route in gateway::routes::ADMIN_ROUTES {
        let path = route.path.replace("/admin/v1/", "").replace("{node}", "9");
        let status = ask(&hooks, route.method.clone(), &path, "").await.0;
        let is_own = route.handler == gateway::routes::AdminHandler::Node
            || route.handler == gateway::routes::AdminHandler::Backups;
        assert_eq!(status != 404, is_own, "{route:?}");
    }
    assert_eq!(ask(&hooks, Method::DELETE, "nodes/x", "").await.0, 404);
    assert_eq!(ask(&hooks, Method::GET, "other", "").await.0, 404);
    hooks.stop();
    assert_eq!(hooks.unready(), ["stopping"]);
}

#[tokio::test]
async fn a_node_is_drained_and_undrained_and_a_token_is_shared() {
    let hooks = Hooks::new(Registry::install(&SystemClock).unwrap());
    hooks.attach(Fake::default());
    for (path, phase) in [("nodes/9/drain", "draining"), ("nodes/9/undrain", "active")] {
        let expected = serde_json::json!({"id": 9, "status": phase}).to_string();
        assert_eq!(ask(&hooks, Method::POST, path, "").await, (200, expected));
    }
    for path in ["nodes/x/drain", "nodes/9/other"] {
        assert_eq!(ask(&hooks, Method::POST, path, "").await.0, 404);
    }
    let body = r#"{"minutes":527040,"uses":10000}"#;
    let (status, text) = ask(&hooks, Method::POST, "join-tokens", body).await;
    assert!(status == 201 && text.contains("uses: 10000"), "{text}");
}

#[tokio::test]
async fn a_second_request_for_hashes_is_refused_while_the_first_runs() {
    let hooks = Hooks::new(Registry::install(&SystemClock).unwrap());
    let fake = Fake {
        reading: true,
        ..Fake::default()
    };
    hooks.attach(fake);
    let (status, text) = ask(&hooks, Method::GET, "hashes", "").await;
    assert!(status == 503 && text.contains("another request"), "{text}");
}

#[tokio::test]
async fn a_refused_join_token_is_audited_as_failed() {
    let hooks = Hooks::new(Registry::install(&SystemClock).unwrap());
    let fake = Fake::default();
    let notes = Arc::clone(&fake.notes);
    hooks.attach(fake);
    ask(&hooks, Method::POST, "join-tokens", r#"{"minutes":60}"#).await;
    assert_eq!(*notes.lock(), ["admin: POST join-tokens"]);
    ask(&hooks, Method::POST, "join-tokens", r#"{"minutes":0}"#).await;
    let refused = ["admin", "admin failed"].map(|what| format!("{what}: POST join-tokens"));
    assert_eq!(notes.lock()[1..], refused);
}

#[tokio::test]
async fn more_shards_are_audited_and_need_a_name_if_there_are_several_regions() {
    for (regions, body, audited) in [
        (vec!["eu"], r#"{"shards":24}"#, Some("eu")),
        (vec!["eu", "us"], r#"{"shards":24}"#, None),
        (
            vec!["eu", "us"],
            r#"{"shards":24,"region":"us"}"#,
            Some("us"),
        ),
        (vec!["eu"], r#"{"shards":24,"region":"us"}"#, None),
    ] {
        let hooks = Hooks::new(Registry::install(&SystemClock).unwrap());
        let fake = Fake {
            regions,
            ..Fake::default()
        };
        let notes = Arc::clone(&fake.notes);
        hooks.attach(fake);
        let (status, text) = ask(&hooks, Method::POST, "regions/shards", body).await;
        assert_eq!(status, audited.map_or(400, |_| 200), "{text}");
        let expected = audited.map(|region| format!("region.shards: {region}: 24"));
        assert_eq!(*notes.lock(), expected.as_slice());
    }
}
