//! The same on SeaweedFS, whose program is in the variable `WEED`, and what only a bucket can get wrong.

use std::process::{Child, Command, Stdio};

use kit::{Ports, until, variable};
use serde_json::json;

use super::{Place, Site, mistakes};
use crate::support::assert_contains;

/// An S3 server on loopback with the bucket `backups`. The test's own requests are not signed.
struct Server {
    process: Child,
    url: String,
    http: reqwest::Client,
    place: Place,
    _ports: Ports,
}

impl Server {
    async fn start(header: Option<&str>) -> Self {
        let (ports, folder) = (Ports::reserve(), tempfile::tempdir().unwrap());
        let user = json!({"name": "psp", "credentials": [{"accessKey": "key", "secretKey": "secret"}], "actions": ["Admin"]});
        let users = json!({"identities": [user, {"name": "anonymous", "actions": ["Admin"]}]});
        std::fs::write(folder.path().join("users.json"), users.to_string()).unwrap();
        let mut command = Command::new(variable::<String>("WEED").expect("make backups sets WEED"));
        let options = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.raftHashicorp -master.electionTimeout=1s \
            -master.volumeSizeLimitMB=64 -volume.max=50 -s3 -s3.config=users.json -s3.port.iceberg=0";
        command
            .current_dir(&folder)
            .args(options.split_whitespace());
        for (port, part) in (ports.first..).zip(["s3", "master", "volume", "filer"]) {
            command.args([
                format!("-{part}.port={port}"),
                format!("-{part}.port.grpc={}", port + 100),
            ]);
        }
        let url = format!("http://127.0.0.1:{}", ports.first);
        // Without a key, the client would ask the metadata service of a cloud.
        let variables = [
            ("AWS_ENDPOINT_URL", url.as_str()),
            ("AWS_METADATA_ENDPOINT", &url),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("NO_PROXY", "127.0.0.1"),
        ];
        let server = Self {
            process: command
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
            place: Place {
                name: "s3://backups/psp".to_owned(),
                variables: variables
                    .map(|(name, value)| (name, value.to_owned()))
                    .into(),
                folder,
            },
            url: format!("{url}/backups"),
            http: reqwest::Client::builder().no_proxy().build().unwrap(),
            _ports: ports,
        };
        until("the bucket exists", async || {
            let request = header
                .iter()
                .fold(server.http.put(&server.url), |request, name| {
                    request.header(*name, "true")
                });
            request.send().await.ok()?.error_for_status().ok()
        })
        .await;
        server
    }

    async fn put(&self, rest: &str, xml: &'static str) {
        let answer = self
            .http
            .put(format!("{}{rest}", self.url))
            .body(xml)
            .send()
            .await
            .unwrap();
        assert!(answer.status().is_success(), "{:?}", answer.text().await);
    }

    async fn older_versions(&self, folder: &str) -> usize {
        let answer = self
            .http
            .get(format!("{}?versions&prefix=psp/{folder}/", self.url))
            .send()
            .await
            .unwrap();
        let listed = answer.text().await.unwrap();
        assert_contains(&listed, &["<IsLatest>true"]);
        listed.matches("<IsLatest>false").count()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn an_empty_backup_is_not_taken() {
    mistakes::an_empty_backup_is_not_taken(&Server::start(None).await.place).await;
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn the_newer_backup_has_the_name() {
    mistakes::the_newer_backup_has_the_name(&Server::start(None).await.place).await;
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn a_mistyped_place_is_refused() {
    mistakes::a_mistyped_place_is_refused(&Server::start(None).await.place).await;
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn forget_removes_older_versions_of_key_files_or_fails() {
    // A bucket with locks keeps versions.
    let server = Server::start(Some("x-amz-bucket-object-lock-enabled")).await;
    let site = Site::start(&server.place).await;
    let ids = [site.save("a", "a").await, site.save("b", "b").await];
    site.back_up();
    site.erase(&ids[0]).await;
    assert_eq!(site.ends("forget", 0)["keysDestroyed"], 1);
    assert_eq!(server.older_versions("keys").await, 0);
    assert_eq!(site.ends("verify", 0)["opened"], 1);

    server
        .put(
            "/psp/keys/r0-s0?legal-hold",
            "<LegalHold><Status>ON</Status></LegalHold>",
        )
        .await;
    site.erase(&ids[1]).await;
    for line in ["forget", "forget", "create"] {
        let (code, _, said) = site.outcome(line);
        assert_eq!(code, 7, "{line}: {said}");
        assert_contains(&said, &["older versions", "403"]);
        assert!(!said.contains("Signature"), "{said}");
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn variables_are_taken_or_refused_in_words() {
    let server = Server::start(None).await;
    let site = Site::start(&server.place).await;
    site.back_up();
    let bare = server
        .url
        .trim_start_matches("http://")
        .trim_end_matches("/backups");
    for (removed, name, value, code) in [
        ("AWS_REGION", "AWS_ENDPOINT_URL", bare, 3),
        ("AWS_REGION", "AWS_ACCESS_KEY_ID", "key\r\n", 0),
        ("AWS_REGION", "AWS_ACCESS_KEY_ID", "key\nsecret", 3),
        ("AWS_ALLOW_HTTP", "AWS_SECRET_ACCESS_KEY", "secret\n", 0),
        ("AWS_ACCESS_KEY_ID", "AWS_PROFILE", "backups", 3),
        ("AWS_REGION", "AWS_CA_BUNDLE", "/dev/null", 3),
    ] {
        let done = site
            .cluster
            .command("backup ls --from s3://backups/psp")
            .env_remove(removed)
            .env(name, value)
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert_eq!(
            (done.status.code(), said.contains(name)),
            (Some(code), code != 0),
            "{name}: {said}"
        );
        assert!(!said.contains("secret"), "{said}");
    }
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn a_node_backs_up_to_a_bucket_by_itself() {
    let server = Server::start(None).await;
    let cluster = server
        .place
        .cluster()
        .with_setting("backup.to=s3://backups/psp")
        .start()
        .await;
    let runs = super::schedule::until_verified(&cluster, 0, 0).await;
    assert_eq!(runs["sets"][0]["whole"], true, "{runs}");
}

#[tokio::test]
#[ignore = "needs SeaweedFS: make backups"]
async fn prune_frees_the_space_of_a_bucket_with_versions() {
    let server = Server::start(Some("x-amz-bucket-object-lock-enabled")).await;
    let site = Site::start(&server.place).await;
    let old = site.save("a", "a").await;
    site.back_up();
    site.delete(&old).await;
    site.save("b", "b").await;
    site.back_up();
    assert_ne!(site.ends("prune --keep-last 1", 0)["freedBytes"], 0);
    assert_eq!(server.older_versions("data").await, 0);
    assert_eq!(site.ends("verify", 0)["opened"], 1);
}
