//! `pspd dev --demo`: fills a tenant with made-up members, keys, logins and use, through the API.
//!
//! A name that exists keeps its login, so a second start loses nothing that a person has tried.

use api::keys::{KeyInput, Keys, MadeKey};
use client::{Call, Http, get, send, typed};
use environment::clock::SystemClock;
use environment::exit::Problem;
use futures::future::try_join_all;
use http::Method;
use model::tenant::Role;
use model::time::Clock as _;
use serde_json::{Value, json};

/// The tenant that is filled. Its plan has a price for each session.
pub(super) const TENANT: &str = "payg";
const KEYS: &str = "/api/v2/keys";
/// Each member with its role, and the name of its key.
const MEMBERS: [(&str, Role, &str); 3] = [
    ("lead@example.com", Role::Owner, "laptop"),
    ("automation@example.com", Role::Member, "nightly agents"),
    ("finance@example.com", Role::Reader, "reports"),
];
const SITES: [&str; 10] = [
    "shop", "crm", "mail", "bank", "tickets", "ads", "wiki", "travel", "payroll", "carrier",
];
/// Each account with its tag.
const ACCOUNTS: [(&str, &str); 6] = [
    ("admin", "production"),
    ("eu", "production"),
    ("us", "production"),
    ("support@example.com", "support"),
    ("ci", "staging"),
    ("trial", "staging"),
];

/// `owner` has a key of [`TENANT`].
pub(super) async fn fill(owner: &Http) -> Result<(), Problem> {
    let Keys { keys } = typed(&get(owner, KEYS).await?)?;
    if keys
        .iter()
        .any(|key| key.member.as_deref() == Some(MEMBERS[0].0))
    {
        return Ok(());
    }
    let mut team = Vec::new();
    for (name, role, key) in MEMBERS {
        send(
            owner,
            Method::PUT,
            "/api/v2/members",
            &json!({"name": name, "role": role}),
        )
        .await?;
        let key = KeyInput {
            member: Some(name.to_owned()),
            ..KeyInput::new(key.to_owned(), role)
        };
        let made: MadeKey = typed(&send(owner, Method::POST, KEYS, &key).await?)?;
        team.push(Http::new(owner.servers().to_vec(), Some(made.key.into()))?);
    }
    let mut numbers = 0..;
    for site in SITES {
        let logins = ACCOUNTS.into_iter().zip(&mut numbers);
        try_join_all(logins.map(|((account, tag), number)| {
            Login {
                site,
                account,
                tag,
                number,
            }
            .play(&team)
        }))
        .await?;
    }
    Ok(())
}

struct Login {
    site: &'static str,
    account: &'static str,
    tag: &'static str,
    /// Decides what happens to it.
    number: u64,
}

impl Login {
    /// The document after so many renewals of its token.
    fn document(&self, renewals: u64) -> Value {
        let host = format!("{}.example", self.site);
        let hours = if self.number % 19 == 7 {
            3 + self.number / 4
        } else {
            24 * (4 + self.number)
        };
        let ends = SystemClock.now().0 / 1000 + hours * 3600;
        json!({
            "tags": [self.tag],
            "cookies": [
                {"name": "session", "value": format!("made-up-{}-{renewals}", self.number), "domain": host, "path": "/",
                 "httpOnly": true, "secure": true, "expires": ends},
                {"name": "language", "value": "en", "domain": host, "path": "/"},
            ],
            "origins": [{"origin": format!("https://{host}"), "localStorage": [{"key": "account", "value": self.account}]}],
        })
    }

    /// A person saves the login; an agent loads, reports and renews it.
    async fn play(self, team: &[Http]) -> Result<(), Problem> {
        let (person, agent, reader) = (&team[0], &team[1], &team[2]);
        let path = format!("/api/v2/sessions/@{}.{}", self.site, self.account);
        let create = Call::new(Method::PUT, &path)
            .header("if-none-match", "*")
            .json(&self.document(0));
        match person.call(&create).await {
            Err(problem) if problem.has_code("version_mismatch") => return Ok(()),
            created => created?,
        };
        let health = format!("{path}/health");
        let report =
            |status: &str| json!({"site": format!("{}.example", self.site), "status": status});
        for renewals in 1..=1 + self.number % 3 {
            get(agent, &path).await?;
            send(agent, Method::POST, &health, &report("ok")).await?;
            send(agent, Method::PUT, &path, &self.document(renewals)).await?;
        }
        let lock = json!({"holder": "agent-4", "ttlSeconds": 600});
        match self.number % 21 {
            1 => send(agent, Method::POST, &health, &report("needs_login")).await?,
            2 => send(agent, Method::POST, &format!("{path}/lock"), &lock).await?,
            _ => get(reader, &path).await?,
        };
        Ok(())
    }
}
