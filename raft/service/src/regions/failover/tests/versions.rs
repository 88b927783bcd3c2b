//! A takeover keeps a login's good version, and the returning region hands over its other versions.

use document::sharing::{SaveBySite, SiteChange};
use interface::{Refused, Rollback, RollbackTarget, ShareOp};
use model::id::{SessionKey, Version};
use model::sharing::{MAX_LOCK_TTL, SharingRefusal};
use model::state::Key;
use model::tenant::Retention;

use super::*;

const RETENTION: Retention = Retention {
    revisions: Some(10),
    ..Retention::NONE
};

/// A login that is born in `eu`.
struct Login {
    users: Clients,
    id: SessionId,
    storage: String,
}

impl Login {
    async fn new(copies: ReplicationSettings, random_bytes: usize) -> Self {
        let (users, _) = Clients::new(copies, &[]).await;
        users.set(TenantChange::Retention(Some(RETENTION))).await;
        let mut noise = vec![0; random_bytes];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        let (id, storage) = (users.create_in_slot(4000).await, hex::encode(noise));
        Self { users, id, storage }
    }

    fn request(&self, op: WriteOp) -> WriteRequest {
        let mut request = self.users.request(self.id, op);
        request.policy.retention = RETENTION;
        request.options.wants_report = true;
        request
    }

    fn put(&self, value: &str) -> WriteRequest {
        let body = format!(
            r#"{{"name":"{value}","cookies":[{{"name":"sid","value":"{value}","domain":"a.test","path":"/","httpOnly":true}}],"origins":[{{"origin":"https://b.test","localStorage":[{{"key":"a","value":"{}"}}]}}]}}"#,
            self.storage
        );
        self.request(WriteOp::Put(Blob(body.into())))
    }

    async fn save(&self, value: &str) -> Version {
        self.users.send(EU, self.put(value)).await.unwrap().version
    }

    async fn share(&self, op: ShareOp) -> WriteReply {
        self.users
            .send(EU, self.request(WriteOp::Share(Box::new(op))))
            .await
            .unwrap()
    }

    async fn report_ok(&self, version: Version) {
        let change = SiteChange::Report {
            evidence: model::tagged::Added(None),
            is_ok: true,
            version: Some(version),
        };
        self.share(ShareOp::Change {
            site: "a.test".to_owned(),
            change,
        })
        .await;
    }

    async fn roll_back(&self, to: RollbackTarget) -> Result<WriteReply, Failure> {
        let rollback = Rollback {
            to,
            sites: None,
            force: false,
        };
        self.users
            .send(US, self.request(WriteOp::Rollback(Box::new(rollback))))
            .await
    }

    /// Lists the older versions, and reads the name of each.
    async fn older_names(&self) -> Vec<String> {
        let (service, mut names) = (self.users.regions.service(US), Vec::new());
        let history = service.history(SessionKey::new(self.users.tenant, self.id), REQUEST);
        for entry in history.await.unwrap().older {
            let request = ReadRequest {
                revision: Some(entry.version),
                ..self.users.read_request(self.id, Consistency::Linearizable)
            };
            let ReadReply::Found { stored, .. } = service.read(request, &NoPermit).await.unwrap()
            else {
                panic!("no version was known")
            };
            names.push(stored.sections.summary().name.clone());
        }
        names
    }

    async fn lose_home(&self) {
        self.users.regions.kill(EU);
        self.users.until_region_state(EU, "lost").await;
        until("it is taken over", async || {
            self.users.name(US, self.id).await
        })
        .await;
    }

    async fn bring_back(&self) {
        self.users.regions.start(EU).await;
        self.users.until_region_state(EU, "well").await;
        until("the history is handed over", async || {
            let mut keys = self
                .users
                .regions
                .stored(EU)
                .into_iter()
                .flat_map(|state| state.0.into_keys());
            keys.all(|key| !matches!(key, Key::PendingHandover(..)))
                .then_some(())
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_good_version_survives_a_takeover_and_the_rest_follows_the_login() {
    // Whole bodies, deltas, and chunks.
    for (copies, random_bytes) in [(GEO_AUTOMATIC, 8), (STRICT, 16 << 10), (STRICT, 300 << 10)] {
        println!("{random_bytes} bytes");
        let login = Login::new(copies, random_bytes).await;
        login.save("first").await;
        let good = login.save("good").await;
        login.save("guest").await;
        // The copies have already replaced this version.
        login.report_ok(good).await;
        login.save("broken").await;
        login.users.until_copied(US, login.id, "broken").await;
        login.users.regions.splitter(US).split(ShardId(0)).await;
        login.lose_home().await;
        assert_eq!(login.older_names().await, ["good"]);
        let reply = login.roll_back(RollbackTarget::LastGood).await.unwrap();
        assert_eq!(reply.report.rollback.unwrap().to, Some(good));
        login.users.relocate(US, login.id, AP).await;
        login.bring_back().await;
        assert_eq!(
            login.older_names().await[1..],
            ["first", "good", "guest", "broken"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_copied_nor_a_handed_over_version_restores_a_spent_token() {
    let login = Login::new(STRICT, 8).await;
    let first = login.save("first-credential-0123456789").await;
    let good = login.save("second-credential-0123456789").await;
    login.report_ok(good).await;
    let acquire = ShareOp::Acquire {
        ttl: MAX_LOCK_TTL,
        wait: Duration::ZERO,
        holder: String::new(),
    };
    let lock = login.share(acquire).await.report.sharing.unwrap().lock;
    let mut rotate = login.put("third-credential-0123456789");
    let by_site: &mut SaveBySite = rotate.options.by_site.get_or_insert_default();
    by_site.sites = Some(vec!["a.test".to_owned()]);
    let token = lock.unwrap().token;
    for mut request in [
        rotate,
        login.request(WriteOp::Share(Box::new(ShareOp::Release))),
    ] {
        request.options.lock = token;
        login.users.send(EU, request).await.unwrap();
    }
    login.lose_home().await;
    let copied = login.roll_back(RollbackTarget::LastGood).await;
    login.bring_back().await;
    let handed_over = login.roll_back(RollbackTarget::Version(first)).await;
    for result in [copied, handed_over] {
        let sites = vec!["a.test".to_owned()];
        let spent = Refused::Sharing(SharingRefusal::SpentToken { sites });
        assert_eq!(result.unwrap_err(), Failure::Refused(spent));
    }
}
