//! What a verification or a restore finds erased or damaged in a backup. Damage is printed as it is found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use environment::console;
use environment::exit::{Exit, Problem};
use model::id::{SessionKey, TenantId};
use serde::Serialize;

use super::lists::SessionList;
use super::set::Group;
use super::store::Condition;
use super::tenants::Tenants;

/// Most sessions in [`Findings::sessions`].
const MAX_NAMED: usize = 10_000;
/// Most sessions that are printed to standard error.
pub(crate) const MAX_PRINTED: usize = 20;

/// Why a session or a name key cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unusable {
    NoContent,
    NoKey,
    NotErased,
    DoesNotOpen,
    NoMasterKey(u32),
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoContent => f.write_str("its content is damaged or missing"),
            Self::NoKey => f.write_str("its key is lost, unless it was erased"),
            Self::NotErased => f.write_str("its key is lost, and the cluster has not erased it"),
            Self::DoesNotOpen => f.write_str("it does not open with the master key"),
            Self::NoMasterKey(number) => {
                write!(f, "it needs master key {number}, which the cluster lacks")
            }
        }
    }
}

/// A session that cannot be restored, or may not be as it was backed up.
#[derive(Debug, Serialize)]
pub struct DamagedSession {
    /// The name of its tenant.
    pub tenant: String,
    /// Its id.
    pub id: String,
    /// What is wrong.
    pub reason: String,
}

/// What is erased or damaged in a backup.
#[derive(Debug, Default)]
pub struct Findings {
    /// The sessions without a key, because they were erased since the backup.
    pub erased: Vec<SessionKey>,
    /// The number of other sessions that cannot be restored.
    pub damaged: u64,
    /// The first 10,000 of them.
    pub sessions: Vec<DamagedSession>,
    /// The number of sessions that a restore has skipped because they are deleted in the cluster.
    pub deleted: usize,
    /// The first 10,000 of them.
    pub deleted_sessions: Vec<DamagedSession>,
    /// The names of the objects that are damaged or missing.
    pub objects: BTreeSet<String>,
    /// The sessions that are taken from a damaged list or pack, each with what may be wrong.
    pub(crate) unproved: BTreeMap<SessionKey, &'static str>,
    /// The number of damaged sessions that only need a master key, by the number of that key.
    locked: BTreeMap<u32, u64>,
    tenant_names: BTreeMap<TenantId, String>,
}

impl Findings {
    /// No findings yet, in a backup with these tenants.
    pub(crate) fn of(tenants: &Tenants) -> Self {
        let names = tenants.all.values();
        Self {
            tenant_names: names
                .map(|tenant| (tenant.id, tenant.name.clone()))
                .collect(),
            ..Self::default()
        }
    }

    pub(crate) fn name_of(&self, tenant: TenantId) -> String {
        let name = self.tenant_names.get(&tenant).cloned();
        name.unwrap_or_else(|| tenant.0.to_string())
    }

    /// Adds an object, unless it is intact.
    pub(crate) fn add_object(&mut self, name: &str, condition: Condition) {
        if !condition.is_intact() && self.objects.insert(name.to_owned()) {
            console::note(&format!("{name} {}", condition.text()));
        }
    }

    /// Adds what is left of a shard's list. The sessions that it has lost are counted, but have no name.
    pub(crate) fn add_list(&mut self, group: &Group, list: &SessionList, condition: Condition) {
        self.add_object(&group.list.name, condition);
        let lost = group.sessions.saturating_sub(list.len() as u64);
        self.damaged = self.damaged.saturating_add(lost);
    }

    /// All sessions that a restore takes from objects which the backup's proof does not cover.
    pub fn unproved_sessions(&self) -> Vec<DamagedSession> {
        let named = self.unproved.iter().map(|(key, &reason)| DamagedSession {
            tenant: self.name_of(key.tenant),
            id: key.session.to_string(),
            reason: reason.to_owned(),
        });
        named.collect()
    }

    pub(crate) fn add_session(&mut self, key: SessionKey, why: Unusable) {
        self.unproved.remove(&key);
        self.damaged = self.damaged.saturating_add(1);
        if let Unusable::NoMasterKey(number) = why {
            *self.locked.entry(number).or_default() += 1;
        }
        let (tenant, id) = (self.name_of(key.tenant), key.session.to_string());
        if self.sessions.len() < MAX_PRINTED {
            console::note(&format!("session {id} of {tenant}: {why}"));
        }
        if self.sessions.len() < MAX_NAMED {
            let reason = why.to_string();
            self.sessions.push(DamagedSession { tenant, id, reason });
        }
    }

    /// Counts and names the sessions that stay deleted. They are no damage.
    pub(crate) fn set_deleted(&mut self, deleted: &BTreeSet<SessionKey>) {
        self.deleted = deleted.len();
        for key in deleted.iter().take(MAX_NAMED) {
            let (tenant, id) = (self.name_of(key.tenant), key.session.to_string());
            let reason = "it is deleted in this cluster".to_owned();
            if self.deleted_sessions.len() < MAX_PRINTED {
                console::note(&format!("session {id} of {tenant}: {reason}"));
            }
            self.deleted_sessions
                .push(DamagedSession { tenant, id, reason });
        }
        if self.deleted > 0 {
            console::note(&format!(
                "{} sessions are NOT restored because they are deleted in this cluster (`deletedSessions` in the JSON output): `pspd session undelete ID` brings one back as it was last, and --replace as it was backed up",
                self.deleted
            ));
        }
    }

    /// Counts the sessions that seemed erased as damaged if they still live in their cluster.
    pub(crate) fn correct_erased(&mut self, live: &BTreeSet<SessionKey>) {
        for key in std::mem::take(&mut self.erased) {
            if live.contains(&key) {
                self.add_session(key, Unusable::NotErased);
            } else {
                self.erased.push(key);
            }
        }
    }

    pub(crate) fn add_name_key(&mut self, tenant: TenantId, why: Unusable) {
        console::note(&format!("the name key of {}: {why}", self.name_of(tenant)));
        self.objects.insert("keys/names".to_owned());
    }

    pub(crate) fn is_intact(&self) -> bool {
        self.damaged == 0 && self.objects.is_empty()
    }

    /// Fails if anything is damaged.
    pub(crate) fn check(&self, hint: &str) -> Result<(), Problem> {
        if self.is_intact() {
            return Ok(());
        }
        if self.objects.is_empty() && self.locked.values().sum::<u64>() == self.damaged {
            let numbers: Vec<String> = self.locked.keys().map(u32::to_string).collect();
            let text = format!(
                "the cluster lacks master key {}, so {} sessions are not restored",
                numbers.join(", "),
                self.damaged
            );
            let hint = "add the key to the file of each node, and restore again";
            return Err(Problem::new(Exit::Failed, text).hint(hint));
        }
        if !self.unproved.is_empty() {
            console::note(&format!(
                "a restore takes {} sessions from damaged objects, so they are NOT proved to be as they were backed up: `unprovedSessions` in the JSON output names each",
                self.unproved.len()
            ));
        }
        let sessions = format!("{} sessions cannot be restored", self.damaged);
        let objects = format!("{} objects are not as they were stored", self.objects.len());
        let damage = match (self.damaged, self.objects.len()) {
            (_, 0) => sessions,
            (0, _) => objects,
            _ => format!("{sessions}, and {objects}"),
        };
        let text = format!("the backup is damaged: {damage}");
        Err(Problem::new(Exit::Failed, text).hint(hint))
    }
}

#[test]
fn a_master_key_that_the_cluster_lacks_is_no_damage() {
    let mut findings = Findings::default();
    findings.add_session(SessionKey::FIRST, Unusable::NoMasterKey(3));
    let text = |findings: &Findings| findings.check("").expect_err("not whole").to_string();
    assert!(text(&findings).starts_with("the cluster lacks master key 3"));
    findings.add_session(SessionKey::FIRST, Unusable::NoKey);
    assert_eq!(
        text(&findings),
        "the backup is damaged: 2 sessions cannot be restored"
    );
}
