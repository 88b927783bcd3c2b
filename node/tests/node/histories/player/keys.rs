//! Steps that change keys, members and tenants.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Checked, MEMBERS, Player, TAGS, TENANTS, check_status};
use crate::histories::expected::{Key, Role};

impl Player {
    /// Creates a key as the operator.
    pub(super) async fn make_key(&mut self, tenant: usize, role: Role, mut body: Value) {
        body["name"] = "k".into();
        body["role"] = role.name().into();
        let path = format!("tenants/{}/keys", self.expected.tenants[tenant].name);
        let made = self.served.operate(Method::POST, &path, &body).await;
        let member = body["member"].as_str().map(|name| {
            let (_, which) = self.expected.tenants[tenant].members[name];
            (name.to_owned(), which)
        });
        let life = body["expiresInSeconds"].as_u64();
        let key = Key {
            text: made["key"].as_str().expect("a key").to_owned(),
            id: made["id"].as_str().expect("an id").to_owned(),
            tenant,
            role,
            member,
            tag: body["tag"].as_str().map(str::to_owned),
            session: None,
            maker: None,
            ends: life.map(|life| self.expected.now + Duration::from_secs(life)),
            revoked: false,
            replaced: false,
        };
        self.note(format!(
            "key {} of {tenant}: {key:?}",
            self.expected.keys.len()
        ));
        self.expected.keys.push(key);
    }

    pub(super) async fn new_key(&mut self) {
        let tenant = self.random.random_range(0..TENANTS.len());
        let (role, mut body) = (self.pick(&Role::ALL), json!({}));
        let members: Vec<&String> = self.expected.tenants[tenant].members.keys().collect();
        if self.random.random_ratio(1, 3)
            && let Some(member) = members.choose(&mut self.random)
        {
            body["member"] = member.as_str().into();
        }
        if self.random.random_ratio(1, 3) {
            body["tag"] = self.pick(&TAGS).into();
        }
        if self.random.random_ratio(1, 4) {
            body["expiresInSeconds"] = self.random.random_range(1..100_000).into();
        }
        self.make_key(tenant, role, body).await;
    }

    /// Creates a key for one session, by using another key.
    pub(super) async fn key_for_session(&mut self) -> Checked {
        let (maker, Some(session)) = (self.any_key(), self.any_session()) else {
            return Ok(());
        };
        let (key, session) = (
            self.expected.keys[maker].clone(),
            self.expected.sessions[session].clone(),
        );
        let role = self.pick(&Role::ALL);
        let body = json!({"role": role.name(), "expiresInSeconds": 86_400});
        let path = format!("sessions/{}/keys", session.id);
        let answer = self.ask(maker, Method::POST, &path, &body).await;
        let limited = key.tag.is_some() || key.session.is_some();
        let expected = match self.expected.role(&key) {
            None => 401,
            Some(Role::Reader) => 403,
            Some(_) if limited => 403,
            Some(_) if !self.expected.sees(&key, &session) => 404,
            Some(_) => 201,
        };
        check_status("making a key for a session", expected, &answer)?;
        if answer.status == 201 {
            let (made, own) = (answer.json(), self.expected.role(&key).expect("valid"));
            let text = |name: &str| made[name].as_str().expect("a text").to_owned();
            let day = self.expected.now + Duration::from_hours(24);
            let key = Key {
                text: text("key"),
                id: text("id"),
                role: role.min(own),
                session: Some(session.id),
                maker: Some(maker),
                ends: Some(key.ends.map_or(day, |end| end.min(day))),
                ..key
            };
            self.note(format!("key {}: {key:?}", self.expected.keys.len()));
            self.expected.keys.push(key);
        }
        Ok(())
    }

    /// Revokes a key, or replaces it with another one.
    pub(super) async fn end_key(&mut self) {
        let mut at = self.any_key();
        // Prefer a key that has created others.
        let makers = self.expected.keys.iter().filter_map(|key| key.maker);
        let makers: Vec<usize> = makers.filter(|maker| *maker >= TENANTS.len()).collect();
        if self.random.random_ratio(1, 2)
            && let Some(maker) = makers.choose(&mut self.random)
        {
            at = *maker;
        }
        let (key, now) = (self.expected.keys[at].clone(), self.expected.now);
        let is_over = key.revoked || key.ends.is_some_and(|end| end <= now);
        // A key whose member is gone cannot be replaced.
        let has_member = self.expected.has_member(&key);
        if at < TENANTS.len() || is_over || key.replaced {
            return;
        }
        let path = format!("tenants/{}/keys/{}", TENANTS[key.tenant], key.id);
        if key.session.is_some() || !has_member || self.random.random_ratio(1, 2) {
            let none = Value::Null;
            self.served.operate(Method::DELETE, &path, &none).await;
            self.expected.keys[at].revoked = true;
            return self.note(format!("key {at} is revoked"));
        }
        let grace = self.random.random_range(0..1000);
        let path = format!("{path}/rotate");
        let body = json!({"graceSeconds": grace});
        let made = self.served.operate(Method::POST, &path, &body).await;
        let text = |name: &str| made[name].as_str().expect("a text").to_owned();
        let end = now + Duration::from_secs(grace);
        self.expected.keys[at].ends = Some(key.ends.map_or(end, |old| old.min(end)));
        self.expected.keys[at].replaced = true;
        self.note(format!(
            "key {} replaces key {at}",
            self.expected.keys.len()
        ));
        self.expected.keys.push(Key {
            text: text("key"),
            id: text("id"),
            ..key
        });
    }

    pub(super) async fn member(&mut self) {
        let tenant = self.random.random_range(0..TENANTS.len());
        let (name, role, which) = (self.pick(&MEMBERS), self.pick(&Role::ALL), self.next());
        let path = format!("tenants/{}/members", TENANTS[tenant]);
        let there = self.expected.tenants[tenant].members.get(name).copied();
        if there.is_some() && self.random.random_ratio(1, 2) {
            let path = format!("{path}?name={name}");
            let none = Value::Null;
            self.served.operate(Method::DELETE, &path, &none).await;
            self.expected.tenants[tenant].members.remove(name);
            // Otherwise, the next member with this name could be taken for this one.
            self.jump(Duration::from_secs(6));
            return self.note(format!("{name} leaves {tenant}"));
        }
        let body = json!({"name": name, "role": role.name()});
        self.served.operate(Method::PUT, &path, &body).await;
        let which = there.map_or(which, |(_, which)| which);
        let members = &mut self.expected.tenants[tenant].members;
        members.insert(name.to_owned(), (role, which));
        self.note(format!("{name} is {role:?} of {tenant}"));
    }

    pub(super) async fn suspend(&mut self) {
        let tenant = self.random.random_range(0..TENANTS.len());
        let suspended = !self.expected.tenants[tenant].suspended;
        // Skip most suspensions, because nothing else happens to a suspended tenant.
        if suspended && self.random.random_ratio(3, 4) {
            return;
        }
        let (path, body) = (
            format!("tenants/{}", TENANTS[tenant]),
            json!({"suspended": suspended}),
        );
        self.served.operate(Method::PATCH, &path, &body).await;
        self.expected.tenants[tenant].suspended = suspended;
        self.note(format!("tenant {tenant} is suspended: {suspended}"));
    }
}
