//! Plays one random history of two names in three regions, in virtual time.
//!
//! Each step goes through any region's gateway, and its status and session must be those of a small model. After most
//! steps, a list must show exactly the model's sessions, contents and names. The third quarter of a history is in a new
//! month, at a spending cap that refuses every use. A history lasts less than a day, so no idempotency key expires.

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::RegionId;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::expected::SessionState;
use super::regions::{REGIONS, Regions, Request};

const NAMES: [&str; 2] = ["shop", "mail"];
const STEPS: usize = 120;
/// From the clock's start to the last day of its month, and from there into the next month.
const TO_LAST_DAY: Duration = Duration::from_hours(16 * 24);
const TO_NEXT_MONTH: Duration = Duration::from_hours(16);
/// Longer than a claim of a name lasts.
const PAUSE: Duration = Duration::from_secs(70);

type Checked = Result<(), String>;

#[derive(Clone, Debug)]
struct Session {
    name: Option<&'static str>,
    marker: String,
    life: SessionState,
    is_expired: bool,
}

/// A request with an idempotency key that was carried out, and its answer.
#[derive(Clone)]
struct Done {
    request: Request,
    status: u16,
    session: String,
}

/// What a watcher of a name has received last.
struct Watched {
    event: String,
    marker: String,
}

struct Player {
    regions: Regions,
    random: StdRng,
    /// The region of this step's client.
    from: RegionId,
    is_at_cap: bool,
    /// By their ids.
    sessions: BTreeMap<String, Session>,
    /// The ids in the order of their creation, which a seed repeats.
    ids: Vec<String>,
    /// The session that has each name, or had it last.
    last: BTreeMap<&'static str, String>,
    /// The one that had it before.
    previous: BTreeMap<&'static str, String>,
    done: Vec<Done>,
    watched: BTreeMap<&'static str, Watched>,
    past: Vec<String>,
}

/// Plays the history of a seed.
pub(super) async fn play(seed: u64) {
    let mut player = Player {
        regions: Regions::start().await,
        random: StdRng::seed_from_u64(seed),
        from: REGIONS[0].0,
        is_at_cap: false,
        sessions: BTreeMap::new(),
        ids: Vec::new(),
        last: BTreeMap::new(),
        previous: BTreeMap::new(),
        done: Vec::new(),
        watched: BTreeMap::new(),
        past: Vec::new(),
    };
    player.regions.cluster.clock.advance(TO_LAST_DAY);
    for step in 0..STEPS {
        if step == STEPS / 2 {
            player.regions.reach_cap(TO_NEXT_MONTH).await;
            player.is_at_cap = true;
        } else if step == STEPS * 3 / 4 {
            player.regions.remove_cap().await;
            player.is_at_cap = false;
        }
        if let Err(wrong) = Box::pin(player.step()).await {
            panic!(
                "SEED={seed}, step {step}: {wrong}\n{}",
                player.past.join("\n")
            );
        }
    }
}

impl Player {
    async fn step(&mut self) -> Checked {
        self.from = REGIONS.choose(&mut self.random).expect("some").0;
        let name = *NAMES.choose(&mut self.random).expect("some");
        match self.random.random_range(0..28) {
            0..5 => self.save(name).await?,
            5 => self.refused_save(name).await?,
            6..8 => self.load(name).await?,
            8..11 => self.relocate(name).await?,
            11..14 => self.delete(name).await?,
            14..16 => self.undelete_by_name(name).await?,
            16..18 => self.undelete_by_id().await?,
            18 => self.erase(name).await?,
            19 => self.expire(name).await?,
            20 => self.give_name(name).await?,
            21..24 => self.repeat().await?,
            24..26 => self.watch(name).await?,
            26 => self.undo_and_redo(name).await?,
            _ => self.regions.cluster.clock.advance(PAUSE),
        }
        // Without a list, the next step comes before the regions have heard of this one.
        if self.random.random_ratio(2, 3) {
            self.check_list().await?;
        }
        Ok(())
    }

    /// The live session that has a name.
    fn holder(&self, name: &str) -> Option<String> {
        let last = self.last.get(name)?;
        (self.sessions[last].life == SessionState::Lives).then(|| last.clone())
    }

    fn bind(&mut self, name: &'static str, id: &str) {
        if let Some(before) = self.last.insert(name, id.to_owned()).filter(|it| it != id) {
            self.previous.insert(name, before);
        }
    }

    fn session(&mut self, id: &str) -> &mut Session {
        self.sessions.get_mut(id).expect("the session is known")
    }

    /// A text that no other step has.
    fn marker(&self) -> String {
        format!("mark-{}-", self.past.len())
    }

    /// The status of a request that uses a session, and otherwise has this one.
    const fn unless_at_cap(&self, status: u16) -> u16 {
        if self.is_at_cap { 402 } else { status }
    }

    /// Sends a request that must get this status and, if it succeeds, be about this session. Returns the answer's one.
    async fn send(
        &mut self,
        request: &Request,
        status: u16,
        session: Option<&str>,
    ) -> Result<String, String> {
        let answer = self.regions.send(self.from, request).await;
        let id = answer.id();
        let (from, got) = (self.from.get(), answer.status);
        self.past
            .push(format!("region {from}: {request:?}: {got} {id}"));
        if got != status || status < 300 && session.is_some_and(|session| session != id) {
            return Err(format!("{status} {session:?} was right, not {answer:?}"));
        }
        Ok(id)
    }

    /// The same with an idempotency key. A request that succeeds may be repeated later.
    async fn write(
        &mut self,
        request: Request,
        status: u16,
        session: Option<&str>,
    ) -> Result<String, String> {
        let request = request.key(&self.marker());
        let id = self.send(&request, status, session).await?;
        if status < 300 {
            self.done.push(Done {
                request,
                status,
                session: id.clone(),
            });
        }
        Ok(id)
    }

    async fn repeat(&mut self) -> Checked {
        let Some(done) = self.done.choose(&mut self.random).cloned() else {
            return Ok(());
        };
        self.send(&done.request, done.status, Some(&done.session))
            .await?;
        self.check_list().await
    }

    async fn save(&mut self, name: &'static str) -> Checked {
        let (holder, marker) = (self.holder(name), self.marker());
        let status = self.unless_at_cap(if holder.is_some() { 200 } else { 201 });
        let id = self
            .write(Request::save(name, &marker), status, holder.as_deref())
            .await?;
        if self.is_at_cap {
            return Ok(());
        }
        if holder.is_none() {
            self.ids.push(id.clone());
        }
        let session = Session {
            name: Some(name),
            marker,
            life: SessionState::Lives,
            is_expired: false,
        };
        self.sessions.insert(id.clone(), session);
        self.bind(name, &id);
        Ok(())
    }

    async fn refused_save(&mut self, name: &str) -> Checked {
        let body = json!({"timestamps": {"expires": "soon"}});
        let request = Request::new(&format!("PUT /@{name}")).body(body);
        self.send(&request, 400, None).await.map(drop)
    }

    async fn load(&mut self, name: &str) -> Checked {
        let holder = self.holder(name);
        let status = match &holder {
            None => 404,
            Some(id) if self.sessions[id].is_expired => 410,
            Some(_) => self.unless_at_cap(200),
        };
        let request = Request::new(&format!("GET /@{name}"));
        self.send(&request, status, holder.as_deref())
            .await
            .map(drop)
    }

    async fn relocate(&mut self, name: &str) -> Checked {
        let holder = self.holder(name);
        let status = match &holder {
            None => 404,
            Some(id) if self.sessions[id].is_expired => 410,
            Some(_) => 200,
        };
        let (_, to) = REGIONS.choose(&mut self.random).expect("some");
        let request = Request::new(&format!("POST /@{name}/move")).body(json!({"region": to}));
        self.send(&request, status, holder.as_deref())
            .await
            .map(drop)
    }

    async fn expire(&mut self, name: &str) -> Checked {
        let holder = self.holder(name);
        let status = holder.as_ref().map_or(404, |_| self.unless_at_cap(200));
        let body = json!({"timestamps": {"expires": "2020-01-01T00:00:00Z"}});
        let request = Request::new(&format!("PATCH /@{name}")).body(body);
        let id = self.write(request, status, holder.as_deref()).await?;
        if status == 200 {
            self.session(&id).is_expired = true;
        }
        Ok(())
    }

    async fn delete(&mut self, name: &str) -> Checked {
        let request = Request::new(&format!("DELETE /@{name}"));
        let Some(id) = self.holder(name) else {
            return self.write(request, 404, None).await.map(drop);
        };
        self.write(request, 200, Some(&id)).await?;
        self.session(&id).life = SessionState::Deleted;
        Ok(())
    }

    async fn undelete_by_name(&mut self, name: &str) -> Checked {
        let request = Request::new(&format!("POST /@{name}/undelete"));
        let previous = self.previous.get(name).map(|id| self.sessions[id].life);
        if self.holder(name).is_some() && previous == Some(SessionState::Deleted) {
            return self.send(&request, 409, None).await.map(drop);
        }
        match self.last.get(name).cloned() {
            Some(id) => self.undelete(&request, &id).await,
            None => self.send(&request, 404, None).await.map(drop),
        }
    }

    async fn undelete_by_id(&mut self) -> Checked {
        let Some(id) = self.ids.choose(&mut self.random).cloned() else {
            return Ok(());
        };
        self.undelete(&Request::new(&format!("POST /{id}/undelete")), &id)
            .await
    }

    async fn undelete(&mut self, request: &Request, id: &str) -> Checked {
        let Session { name, life, .. } = self.sessions[id];
        let status = if life == SessionState::Erased {
            404
        } else {
            200
        };
        self.send(request, status, Some(id)).await?;
        if life != SessionState::Deleted {
            return Ok(());
        }
        match name.filter(|name| self.holder(name).is_none()) {
            Some(name) => self.bind(name, id),
            None => self.session(id).name = None,
        }
        self.session(id).life = SessionState::Lives;
        Ok(())
    }

    /// Deletes, undeletes and deletes again, each at once.
    async fn undo_and_redo(&mut self, name: &str) -> Checked {
        self.delete(name).await?;
        self.undelete_by_name(name).await?;
        self.delete(name).await
    }

    async fn erase(&mut self, name: &str) -> Checked {
        let last = self.last.get(name).cloned();
        let Some(id) = last.filter(|id| self.sessions[id].life != SessionState::Erased) else {
            return Ok(());
        };
        if self.random.random_ratio(1, 2) {
            let request = Request::new(&format!("POST /@{name}/erase"));
            self.write(request, 200, Some(&id)).await?;
        } else {
            let request = Request::new(&format!("POST /{id}/erase"));
            self.send(&request, 200, Some(&id)).await?;
        }
        self.session(&id).life = SessionState::Erased;
        Ok(())
    }

    /// Gives a name to a live session, best to one without a name.
    async fn give_name(&mut self, name: &'static str) -> Checked {
        let live = self
            .ids
            .iter()
            .filter(|id| self.sessions[*id].life == SessionState::Lives);
        let Some(id) = live
            .min_by_key(|id| self.sessions[*id].name.is_some())
            .cloned()
        else {
            return Ok(());
        };
        let status = match (self.sessions[&id].name, self.holder(name)) {
            (Some(own), _) if own == name => 200,
            (None, None) => self.unless_at_cap(200),
            _ => 409,
        };
        let request = Request::new(&format!("PUT /{id}/name")).body(json!({"name": name}));
        self.send(&request, status, Some(&id)).await?;
        if status == 200 {
            self.session(&id).name = Some(name);
            self.bind(name, &id);
        }
        Ok(())
    }

    /// A watcher returns with its last event id. It must get the name's document, unless it has that one.
    async fn watch(&mut self, name: &'static str) -> Checked {
        let holder = self.holder(name).map(|id| &self.sessions[&id]);
        let Some(session) = holder.filter(|session| !session.is_expired && !self.is_at_cap) else {
            return Ok(());
        };
        let (marker, before) = (session.marker.clone(), self.watched.get(name));
        let is_news = before.is_some_and(|before| before.marker != marker);
        let wanted = if is_news {
            marker.as_str()
        } else {
            ": watching"
        };
        let last = before.map(|before| before.event.as_str());
        let event = self.regions.watch(self.from, name, last, wanted).await?;
        self.past.push(format!("a watch of {name} is at {event}"));
        self.watched.insert(name, Watched { event, marker });
        Ok(())
    }

    async fn check_list(&self) -> Checked {
        let live = self
            .sessions
            .iter()
            .filter(|(_, session)| session.life == SessionState::Lives);
        let rows = live.map(|(id, session)| {
            (
                id.clone(),
                (session.marker.clone(), session.name.map(str::to_owned)),
            )
        });
        let (expected, listed) = (
            BTreeMap::from_iter(rows),
            self.regions.list(self.from).await,
        );
        if listed != expected {
            return Err(format!("the list has {listed:?}, not {expected:?}"));
        }
        Ok(())
    }
}
