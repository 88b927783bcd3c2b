//! What a restore has done and left out, and whether that is all that was asked for.

use std::collections::{BTreeMap, BTreeSet};

use environment::console;
use environment::exit::{Exit, Problem};
use model::backup::{Comparison, Difference};
use model::id::{SessionKey, TenantId};
use serde::Serialize;

use super::Part;
use crate::findings::{Findings, MAX_PRINTED};
use crate::lists::SessionList;
use crate::set::BackupSet;
use crate::tenants::Tenants;

/// Most sessions in [`Restored::changes`].
const MAX_CHANGES: usize = 10_000;

/// A session that the cluster did not have as the backup has it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The name of its tenant.
    pub tenant: String,
    /// Its id.
    pub id: String,
    /// Its name in the backup.
    pub name: Option<String>,
    /// What the cluster had.
    pub found: Difference,
    /// Whether it gets the backup's content.
    pub restored: bool,
    /// Another session that loses the name to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takes_name_from: Option<String>,
    /// Another session that keeps the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name_stays_with: Option<String>,
    /// Whether a refresh may have spent a token in the backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_spent_token: bool,
}

/// The result of a restore.
#[derive(Default)]
pub struct Restored {
    /// The number of sessions that got the backup's content.
    pub sessions: u64,
    /// What was erased since the backup, and what is damaged.
    pub findings: Findings,
    /// The number of sessions that the backup lacks: they were moving whenever it looked for them.
    pub missing: u64,
    /// The names of restored tenants that did not get their ledgers.
    pub ledgers_left_out: Vec<String>,
    /// The names of restored tenants that did not get all their webhook endpoints.
    pub webhooks_left_out: Vec<String>,
    /// The number of API keys that the cluster has refused.
    pub keys_left_out: u64,
    /// The number of API keys that the cluster lacks, and that may have been revoked.
    pub keys_skipped: u64,
    /// Whether those were probably never restored.
    pub(super) lacks_keys: bool,
    /// The names of the tenants that the cluster did not have.
    pub new_tenants: Vec<String>,
    /// The first 10,000 sessions that differed, or whose name did not lead to them.
    pub changes: Vec<Change>,
    /// The number of the others.
    pub same: u64,
    /// The number of sessions that stay as they were written since.
    pub changed: u64,
    /// The number of sessions that stay as they are, because a refresh may have spent a token in the backup.
    pub spent: u64,
    /// The number of sessions that come back without their name, because a newer one has it.
    pub names_left_out: u64,
    /// The sessions that stay deleted.
    pub(super) deleted: BTreeSet<SessionKey>,
    part: Part,
    /// Those of the part's sessions that the backup has not shown yet.
    unseen: BTreeSet<String>,
    is_partial: bool,
    /// The tenants that were left out.
    pub(super) left_out: BTreeMap<TenantId, SkippedTenant>,
    /// The tenants in the backup.
    known: BTreeSet<TenantId>,
    /// The sessions of batches that were not taken whole. A cluster before format 15 does not say which ones it has skipped.
    pub(super) maybe_skipped: Vec<SessionKey>,
}

/// A tenant that was left out.
pub(super) struct SkippedTenant {
    name: String,
    why: String,
    /// The number of its sessions in the backup.
    sessions: u64,
}

impl Restored {
    pub(super) fn new(tenants: &Tenants, set: &BackupSet, part: &Part) -> Self {
        let is_all = part.sessions.is_empty();
        Self {
            findings: Findings::of(tenants),
            known: tenants.all.keys().copied().collect(),
            missing: if is_all { set.missing } else { 0 },
            is_partial: is_all && set.partial,
            unseen: part.sessions.clone(),
            part: part.clone(),
            ..Self::default()
        }
    }

    /// Counts a session of the backup.
    pub(super) fn add(&mut self, key: SessionKey, compared: Comparison) {
        let restored = self.part.restores(&compared);
        let (
            id,
            Comparison {
                name,
                found,
                name_holder,
                has_newer_namesake,
                has_spent_token,
            },
        ) = (key.session.to_string(), compared);
        self.unseen.remove(&id);
        self.unseen
            .remove(&format!("@{}", name.as_deref().unwrap_or_default()));
        match found {
            Difference::Same if name.is_none() || name_holder.as_ref() == Some(&id) => {
                self.same += 1;
                return;
            }
            _ if !restored && has_spent_token => self.spent += 1,
            Difference::Changed if !restored => self.changed += 1,
            Difference::Deleted if !restored => drop(self.deleted.insert(key)),
            Difference::Erased => self.findings.erased.push(key),
            _ => {}
        }
        let mut name_stays_with = name_holder.filter(|holder| *holder != id);
        let takes_name_from =
            name_stays_with.take_if(|_| restored && (self.part.overwrites || !has_newer_namesake));
        self.names_left_out += u64::from(restored && name_stays_with.is_some());
        if self.changes.len() < MAX_CHANGES {
            self.changes.push(Change {
                tenant: self.findings.name_of(key.tenant),
                id,
                name,
                found,
                restored,
                takes_name_from,
                name_stays_with,
                has_spent_token,
            });
        }
    }

    /// Fails if sessions were left out because of spent tokens. Warns of those that were forced.
    fn check_tokens(&self) -> Result<(), Problem> {
        let spent = self.changes.iter().filter(|change| change.has_spent_token);
        for change in spent.take(MAX_PRINTED) {
            console::note(&format!(
                "session {}: a refresh may have spent its token in the backup",
                change.id,
            ));
        }
        if self.spent == 0 {
            return Ok(());
        }
        let text = format!(
            "{} sessions are left as they are, because they were refreshed after the backup",
            self.spent
        );
        let hint = "a site can end a login when it sees a spent token: roll back or undelete instead, or add --force";
        Err(Problem::new(Exit::Refused, text).hint(hint))
    }

    /// Fails unless each chosen session has the backup's content and name.
    fn check_chosen(&self) -> Result<(), Problem> {
        if let Some(session) = self.unseen.first() {
            let text = format!(
                "the backup has no session {session} of this tenant, or it was erased since"
            );
            return Err(Problem::new(Exit::NotFound, text)
                .hint("`pspd backup ls` lists the backups, and --set chooses one"));
        }
        let is_left = |change: &&Change| {
            !change.restored && change.found != Difference::Same || change.name_stays_with.is_some()
        };
        match self
            .changes
            .iter()
            .find(is_left)
            .filter(|_| !self.part.sessions.is_empty())
        {
            None => Ok(()),
            Some(Change {
                id,
                found: Difference::Erased,
                ..
            }) => Err(Problem::new(
                Exit::Refused,
                format!("session {id} was erased, and never comes back"),
            )),
            Some(Change { id, .. }) => {
                let text =
                    format!("session {id} or its name was written or deleted after the backup");
                Err(Problem::new(Exit::Refused, text).hint("--replace restores over that"))
            }
        }
    }

    /// Fails if a restored tenant lacks some of its own records.
    fn check_records(&self) -> Result<(), Problem> {
        let of = |what: &str, tenants: &[String]| {
            (!tenants.is_empty()).then(|| format!("{what} of {}", tenants.join(", ")))
        };
        let keys = (self.keys_left_out > 0).then(|| format!("{} API keys", self.keys_left_out));
        let left: Vec<_> = [
            of("the ledgers", &self.ledgers_left_out),
            of("webhook endpoints", &self.webhooks_left_out),
            keys,
        ]
        .into_iter()
        .flatten()
        .collect();
        if left.is_empty() && self.lacks_keys {
            return Err(Problem::new(
                Exit::Refused,
                format!(
                    "not all is restored: {} API keys were left out",
                    self.keys_skipped
                ),
            )
            .hint("restore again with --keys, unless you have revoked them"));
        }
        if left.is_empty() {
            return Ok(());
        }
        Err(Problem::new(
            Exit::Refused,
            format!("not all is restored: {} were left out", left.join("; ")),
        )
        .hint("the sessions are restored; a new cluster takes the rest"))
    }

    pub(super) fn leave_out(&mut self, tenant: TenantId, name: String, why: String) {
        self.new_tenants.retain(|new| *new != name);
        let left_out = SkippedTenant {
            name,
            why,
            sessions: 0,
        };
        self.left_out.insert(tenant, left_out);
    }

    /// The list without the sessions of tenants that were left out. These sessions are counted.
    pub(super) fn of_taken_tenants(&mut self, list: &SessionList) -> SessionList {
        let list =
            list.without(|key| self.part.tenant.is_some() && !self.known.contains(&key.tenant));
        for (SessionKey { tenant, .. }, _) in list.iter() {
            if !self.known.contains(&tenant) && !self.left_out.contains_key(&tenant) {
                let why = "the backup has no record of this tenant".to_owned();
                self.leave_out(tenant, format!("tenant {}", tenant.0), why);
            }
            if let Some(left_out) = self.left_out.get_mut(&tenant) {
                left_out.sessions += 1;
            }
        }
        list.without(|key| self.left_out.contains_key(&key.tenant))
    }

    /// The left-out tenants. Every cluster has a `default`, so that counts only with sessions.
    fn skipped(&self) -> impl Iterator<Item = &SkippedTenant> {
        self.left_out
            .iter()
            .filter(|(id, tenant)| **id != TenantId::DEFAULT || tenant.sessions > 0)
            .map(|(_, tenant)| tenant)
    }

    /// The names of tenants that were left out.
    pub fn left_out(&self) -> Vec<&str> {
        self.skipped().map(|it| it.name.as_str()).collect()
    }

    /// Fails with a list of what was not restored, except erased sessions.
    pub fn check_complete(&self) -> Result<(), Problem> {
        let hint = "all else is restored; an older backup may have the rest: `pspd backup ls` lists the backups, and --set chooses one";
        let (taken, intact) = (self.check_taken(), self.findings.check(hint));
        if let (Err(problem), Err(_)) = (&taken, &intact) {
            console::note(&problem.to_string());
        }
        intact
            .and(taken)
            .and_then(|()| self.check_tokens())
            .and_then(|()| self.check_chosen())
            .and_then(|()| self.check_records())
    }

    /// Fails if tenants were left out, or the backup lacks sessions.
    fn check_taken(&self) -> Result<(), Problem> {
        let shown =
            |it: &SkippedTenant| format!("{}, {} sessions ({})", it.name, it.sessions, it.why);
        let each: Vec<String> = self.skipped().map(shown).collect();
        let missing = if self.is_partial {
            "the backup is partial: it lacks the shards that did not answer".to_owned()
        } else {
            format!("the backup lacks {} sessions", self.missing)
        };
        if each.is_empty() {
            if self.missing == 0 && !self.is_partial {
                return Ok(());
            }
            let hint = "all others are restored; another backup may have them: `pspd backup ls` lists the backups, and --set chooses one";
            return Err(Problem::new(Exit::Failed, missing).hint(hint));
        }
        if self.missing > 0 || self.is_partial {
            console::note(&missing);
        }
        let text = format!("these tenants were left out: {}", each.join("; "));
        let hint = "a restore takes all others; restore these into a cluster in which no other tenant has their name or number, and `default` into one whose `default` has no sessions, or with --default";
        Err(Problem::new(Exit::Refused, text).hint(hint))
    }
}
