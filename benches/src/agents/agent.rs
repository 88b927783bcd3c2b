//! One agent, which runs `use` again and again. It does one thing at a time, as the engine's queue does.
//!
//! | Step | Calls |
//! |---|---|
//! | open | the sites by name, the login by id, a watch |
//! | page of a rotating site | a turn, unless it has kept one; a save of the site |
//! | another agent has saved | the sites, the login |
//! | close | a turn, a save of the site |

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _, LocalBoxFuture};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until};

use super::client::{Call, Client};
use super::turns::{self, Contention};
use super::{Login, SITE};

/// The pages of one `use`.
pub(super) const PAGES_OF_A_RUN: u32 = 12;
/// The form in which the packages load a login.
pub(super) const FORM: &str = "format=playwright&version=1.66.1&whole=true";

/// The response of `GET /sites`.
#[derive(Deserialize)]
pub(super) struct Sites {
    id: String,
    version: String,
    sites: BTreeMap<String, Site>,
}

#[derive(Deserialize)]
struct Site {
    generation: u64,
}

/// The part of a version such as `1.7` after its epoch, which stays the same here.
fn revision(version: &str) -> Result<u64, String> {
    let revision = version.split_once('.').and_then(|(_, it)| it.parse().ok());
    revision.ok_or_else(|| format!("`{version}` is no version"))
}

/// See the module.
pub(super) struct Agent {
    client: Client,
    login: Rc<Login>,
}

impl Agent {
    pub(super) fn new(client: Client, login: &Rc<Login>) -> Self {
        let login = Rc::clone(login);
        Self { client, login }
    }

    /// Starts now, with a run of so many pages. After a failure, it starts a new run.
    pub(super) async fn run_until(&self, end: Instant, interval: Duration, first_pages: u32) {
        let (mut begin, mut pages) = (Instant::now(), first_pages);
        while begin < end {
            sleep_until(begin).await;
            let times: Vec<_> = (0..pages).map(|page| begin + interval * page).collect();
            if let Err(why) = self.run(begin, &times, end).await {
                self.client.count_failure(why);
            }
            begin += interval * pages;
            pages = PAGES_OF_A_RUN;
        }
    }

    /// One `use`. The end of the benchmark interrupts it without a save.
    async fn run(&self, begin: Instant, pages: &[Instant], end: Instant) -> Result<(), String> {
        let mut run = Run::open(self, begin).await?;
        for (page, due) in pages.iter().enumerate() {
            run.follow_until(end.min(*due)).await?;
            if *due >= end {
                return run.give_up_turn().await;
            }
            if self.login.is_rotating {
                // The first page waits for the login, whose calls are measured already.
                run.rotate(if page == 0 { Instant::now() } else { *due })
                    .await?;
            }
        }
        run.close().await
    }
}

/// The state of one `use`.
struct Run<'a> {
    client: &'a Client,
    login: &'a Login,
    /// The session's path by id.
    path: String,
    /// The version that the agent has.
    version: String,
    generation: u64,
    /// The entity tag of its last load.
    tag: Option<String>,
    events: Incoming,
    contention: Contention,
    /// The token of the kept turn.
    kept: Option<String>,
    /// Ends when the kept turn is recalled.
    renewals: Fuse<LocalBoxFuture<'a, Result<(), String>>>,
}

impl<'a> Run<'a> {
    async fn open(agent: &'a Agent, due: Instant) -> Result<Self, String> {
        let (client, name) = (&agent.client, agent.login.path_by_name());
        let call = Call::new(Method::GET, format!("{name}/sites"));
        let sites: Sites = client.call_due(call, due).await?.json()?;
        let path = format!("/api/v2/sessions/{}", sites.id);
        let call = Call::new(Method::GET, format!("{path}?{FORM}"));
        let loaded = client.call(call).await?;
        let from = format!("{}%40{}", sites.version, sites.id);
        let watch = format!("{name}/events?document=false&health=true&from={from}");
        let call = Call::new(Method::GET, watch).header("prefer", "rotation");
        let mut run = Self {
            client,
            login: &agent.login,
            path,
            version: String::new(),
            generation: 0,
            tag: loaded.header("etag").map(str::to_owned),
            events: client.stream(call).await?,
            contention: Contention::default(),
            kept: None,
            renewals: Fuse::terminated(),
        };
        run.learn(sites)?;
        Ok(run)
    }

    fn learn(&mut self, sites: Sites) -> Result<(), String> {
        let site = sites.sites.get(SITE).ok_or("the login has lost its site")?;
        self.generation = site.generation;
        self.version = sites.version;
        Ok(())
    }

    /// Follows other agents' saves and recalls until this time.
    async fn follow_until(&mut self, until: Instant) -> Result<(), String> {
        loop {
            tokio::select! {
                biased;
                recalled = &mut self.renewals, if !self.renewals.is_terminated() => {
                    recalled?;
                    self.contention.note_recall();
                    self.give_up_turn().await?;
                }
                () = sleep_until(until) => return Ok(()),
                frame = self.events.frame() => {
                    let frame = frame.ok_or("the watch has ended")?;
                    let text = frame.map_err(|error| error.to_string())?.into_data();
                    self.follow(&String::from_utf8_lossy(&text.unwrap_or_default())).await?;
                }
            }
        }
    }

    /// Loads the login if these events name a newer version.
    async fn follow(&mut self, events: &str) -> Result<(), String> {
        let mut ids = events.lines().filter_map(|line| line.strip_prefix("id: "));
        let Some((newest, _)) = ids.next_back().and_then(|id| id.split_once('@')) else {
            return Ok(());
        };
        if revision(newest)? <= revision(&self.version)? {
            return Ok(());
        }
        let call = Call::new(Method::GET, format!("{}/sites", self.path));
        let sites = self.client.call(call).await?.json()?;
        let call = Call::new(Method::GET, format!("{}?{FORM}", self.path))
            .header("prefer", "rotation")
            .header("if-none-match", self.tag.as_deref().unwrap_or(r#""0.0""#));
        let loaded = self.client.call(call).await?;
        self.tag = loaded.header("etag").map(str::to_owned);
        self.client.count_follow();
        self.learn(sites)
    }

    /// Returns the token, and whether the agent may keep the turn.
    async fn take_turn(&mut self, keeps: bool, due: Instant) -> Result<(String, bool), String> {
        let saved = self.login.saved.get();
        let grant = turns::take(self.client, &self.path, &self.version, keeps, due).await?;
        self.learn(grant.sites)?;
        if revision(&self.version)? < saved {
            return Err(format!(
                "a turn began with the old version {}",
                self.version
            ));
        }
        Ok((grant.token, grant.is_kept))
    }

    async fn give_up_turn(&mut self) -> Result<(), String> {
        self.renewals = Fuse::terminated();
        match self.kept.take() {
            Some(token) => turns::release(self.client, &self.path, &token).await,
            None => Ok(()),
        }
    }

    /// Loads a page whose response replaces a cookie.
    async fn rotate(&mut self, due: Instant) -> Result<(), String> {
        self.client.count_rotation(due);
        if let Some(token) = self.kept.clone() {
            return self.save(self.rotation(&token, true), due).await;
        }
        let keeps = self.contention.keeps_next();
        let (token, is_kept) = self.take_turn(keeps, due).await?;
        let call = self.rotation(&token, is_kept);
        if is_kept {
            self.kept = Some(token.clone());
            let (client, path) = (self.client, self.path.clone());
            let renewals = async move { turns::until_recalled(client, &path, &token).await };
            self.renewals = renewals.boxed_local().fuse();
        }
        self.save(call, Instant::now()).await
    }

    fn rotation(&self, token: &str, is_kept: bool) -> Call {
        let path = format!(
            "{}&generations={SITE}%3A{}",
            self.save_path(),
            self.generation
        );
        let call = Call::new(Method::PUT, path).header("psp-lock", token);
        if is_kept {
            let call = call.header("if-match", &format!("\"{}\"", self.version));
            call.header("prefer", "return=minimal, rotation")
        } else {
            call.header("prefer", "return=minimal, rotation, release")
        }
    }

    /// Saves what the pages have changed.
    async fn close(mut self) -> Result<(), String> {
        self.give_up_turn().await?;
        let (token, _) = self.take_turn(false, Instant::now()).await?;
        let call = Call::new(Method::PUT, self.save_path())
            .header("prefer", "return=minimal, release")
            .header("psp-lock", &token)
            .idempotent();
        self.save(call, Instant::now()).await
    }

    fn save_path(&self) -> String {
        let (path, base) = (&self.path, &self.version);
        format!("{path}?format=playwright&sites={SITE}&base={base}")
    }

    async fn save(&mut self, call: Call, due: Instant) -> Result<(), String> {
        let call = call.body(self.login.contents.rotate(self.login.number));
        let saved = self.client.call_due(call, due).await?;
        if let Some(sites) = saved.header("psp-kept") {
            return Err(format!("a save in a turn has not replaced {sites}"));
        }
        let tag = saved.header("etag").ok_or("a save has no ETag")?;
        tag.trim_matches('"').clone_into(&mut self.version);
        self.login.saved.set(revision(&self.version)?);
        Ok(())
    }
}
