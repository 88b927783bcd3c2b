//! Steps that change sessions, and those that repeat a request.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Checked, IDEMPOTENCY_TTL, Player, Request, TAGS, TENANTS, check_status};
use crate::histories::expected::{Role, Session, SessionState};

impl Player {
    pub(super) fn some_tags(&mut self) -> BTreeSet<String> {
        let some = TAGS.into_iter().filter(|_| self.random.random_ratio(1, 2));
        some.map(str::to_owned).collect()
    }

    pub(super) async fn create(&mut self) -> Checked {
        let (at, mut tags) = (self.any_key(), self.some_tags());
        let marker = format!("mark-{}-", self.next());
        let body = json!({"name": marker, "tags": tags});
        let answer = self.ask(at, Method::POST, "sessions", &body).await;
        let key = &self.expected.keys[at];
        if tags.is_empty() {
            tags.extend(key.tag.clone());
        }
        let in_scope = key.tag.as_ref().is_none_or(|tag| tags.contains(tag));
        let expected = match self.expected.role(key) {
            None => 401,
            Some(Role::Reader) => 403,
            Some(_) if key.session.is_some() || !in_scope => 403,
            Some(_) => 201,
        };
        check_status("a new session", expected, &answer)?;
        if answer.status == 201 {
            let session = Session {
                id: answer.json()["id"].as_str().expect("an id").to_owned(),
                tenant: key.tenant,
                marker,
                tags,
                life: SessionState::Lives,
            };
            self.note(format!("key {at} makes {session:?}"));
            self.expected.sessions.push(session);
            self.remember_versions();
        }
        self.check_leaks(at, &answer)
    }

    pub(super) async fn change(&mut self) -> Checked {
        let (at, Some(number)) = (self.any_key(), self.any_session()) else {
            return Ok(());
        };
        let (tags, marker) = (self.some_tags(), format!("mark-{}-", self.next()));
        let body = json!({"name": marker, "tags": tags});
        let path = format!("sessions/{}", self.expected.sessions[number].id);
        let method = self.pick(&["PUT", "PATCH"]).parse().expect("a method");
        let answer = self.ask(at, method, &path, &body).await;
        let (key, session) = (&self.expected.keys[at], &self.expected.sessions[number]);
        let in_scope = key.tag.as_ref().is_none_or(|tag| tags.contains(tag));
        let expected = match self.expected.role(key) {
            None => 401,
            Some(Role::Reader) => 403,
            Some(_) if !self.expected.sees(key, session) => 404,
            Some(_) if !in_scope => 403,
            Some(_) => 200,
        };
        check_status("a change", expected, &answer)?;
        if answer.status == 200 {
            self.note(format!(
                "key {at} changes session {number} to {marker} {tags:?}"
            ));
            let session = &mut self.expected.sessions[number];
            (session.marker, session.tags) = (marker, tags);
            self.remember_versions();
        }
        self.check_leaks(at, &answer)
    }

    pub(super) fn remember_versions(&mut self) {
        for session in &self.expected.sessions {
            let version = Session {
                life: SessionState::Lives,
                ..session.clone()
            };
            self.expected
                .versions
                .insert(session.marker.clone(), version);
        }
    }

    /// Deletes, undeletes or erases a session.
    pub(super) async fn end_session(&mut self) -> Checked {
        let (at, Some(number)) = (self.any_key(), self.any_session()) else {
            return Ok(());
        };
        let session = self.expected.sessions[number].clone();
        let path = format!("sessions/{}", session.id);
        let (method, path, then) = match self.random.random_range(0..3) {
            0 => (Method::DELETE, path, SessionState::Deleted),
            1 => (
                Method::POST,
                format!("{path}/undelete"),
                SessionState::Lives,
            ),
            _ => (Method::POST, format!("{path}/erase"), SessionState::Erased),
        };
        let answer = self.ask(at, method, &path, &Value::Null).await;
        let key = &self.expected.keys[at];
        let may_write = self.expected.role(key) >= Some(Role::Member);
        let reaches = session.tenant == key.tenant
            && key.session.as_ref().is_none_or(|only| *only == session.id);
        // An owner may erase an unknown id, because backups may have it. A session of another tenant counts as unknown.
        let is_foreign = then == SessionState::Erased && session.tenant != key.tenant;
        if is_foreign && self.expected.role(key) == Some(Role::Owner) {
            return self.check_leaks(at, &answer);
        }
        if answer.status == 200 {
            let was_right = match then {
                SessionState::Deleted => self.expected.sees(key, &session),
                _ => reaches && (key.tag.is_none() || self.expected.sees(key, &session)),
            };
            if !may_write
                || !was_right
                || session.life == SessionState::Erased && then != SessionState::Erased
            {
                return Err(format!(
                    "key {at} may not do this to {session:?}: {answer:?}"
                ));
            }
            self.note(format!("key {at}: session {number} {then:?}"));
            self.expected.sessions[number].life = then;
        }
        self.check_leaks(at, &answer)
    }

    /// Repeats a request with its idempotency key. It must change nothing, and show only what the key may see now.
    pub(super) async fn repeat(&mut self) -> Checked {
        let now = self.expected.now;
        self.requests
            .retain(|request| now < request.at + IDEMPOTENCY_TTL);
        let writes = |request: &&Request| {
            let paths = ["/keys", "/erase", "/undelete"];
            !paths.iter().any(|end| request.path.ends_with(end))
        };
        let mut all: Vec<&Request> = self.requests.iter().filter(writes).collect();
        // Requests by keys for a tag find the most errors.
        let telling =
            |it: &&&Request| it.done.is_some() && self.expected.keys[it.key].tag.is_some();
        let some: Vec<&Request> = all.iter().filter(telling).copied().collect();
        if !some.is_empty() && self.random.random_ratio(3, 4) {
            all = some;
        }
        let Some(request) = all.choose(&mut self.random) else {
            return Ok(());
        };
        let request = (*request).clone();
        if let Some(session) = &request.done
            && self.random.random_ratio(1, 2)
        {
            self.take_out_of_scope(session).await;
        }
        let (at, answer) = (request.key, self.send(&request).await);
        let text = format!(
            "{} {} again: {}",
            request.method, request.path, answer.status
        );
        let is_valid = self.expected.role(&self.expected.keys[at]).is_some();
        self.note(text);
        if is_valid == (answer.status == 401) {
            return Err(format!(
                "key {at}, valid {is_valid}, repeats a request: {answer:?}"
            ));
        }
        if answer.status == 200 || answer.status == 201 {
            // A request that was refused the first time may be carried out now.
            self.resync().await;
        }
        self.check_leaks(at, &answer)
    }

    /// Removes a session's tags as its owner. Keys for these tags no longer see it.
    pub(super) async fn take_out_of_scope(&mut self, session: &str) {
        let marker = format!("mark-{}-", self.next());
        let mut sessions = self.expected.sessions.iter_mut();
        let Some(session) = sessions.find(|it| it.id == session) else {
            return;
        };
        let owner = &self.expected.keys[session.tenant].text;
        let path = format!("sessions/{}", session.id);
        let body = json!({"name": marker, "tags": []});
        let changed = self
            .served
            .ask(owner, Method::PATCH, &path, &[], &body)
            .await;
        if changed.status == 200 {
            (session.marker, session.tags) = (marker, BTreeSet::new());
            self.remember_versions();
        }
    }

    /// Asks the owners for the present state of all sessions.
    pub(super) async fn resync(&mut self) {
        for tenant in 0..TENANTS.len() {
            if self.expected.tenants[tenant].suspended {
                continue;
            }
            let owner = self.expected.keys[tenant].text.clone();
            let path = "sessions?limit=1000";
            let listed = self
                .served
                .ask(&owner, Method::GET, path, &[], &Value::Null)
                .await
                .json();
            for row in listed["sessions"].as_array().into_iter().flatten() {
                let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
                let id = text(&row["id"]);
                let tags = row["tags"].as_array().into_iter().flatten().map(text);
                let session = Session {
                    id: id.clone(),
                    tenant,
                    marker: text(&row["name"]),
                    tags: tags.collect(),
                    life: SessionState::Lives,
                };
                let mut sessions = self.expected.sessions.iter_mut();
                match sessions.find(|session| session.id == id) {
                    Some(known) => *known = session,
                    None => self.expected.sessions.push(session),
                }
            }
        }
        self.remember_versions();
    }
}
