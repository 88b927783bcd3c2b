//! Sends the sessions of a backup to a cluster, batch by batch: it opens them, compares them with its own, and takes them.

use std::collections::{BTreeMap, BTreeSet};

use api::backups::Compared;
use client::Http;
use environment::exit::{Exit, Problem};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::backup::{Comparison, Difference, Frame};
use model::id::SessionKey;

use super::{Part, Purpose, RestoreOptions, Restored};
use crate::check;
use crate::findings::Unusable;
use crate::lists::salvage_list;
use crate::moved_sessions::{newest, without_older};
use crate::packs::{PackReader, StoredSession};
use crate::send::{BATCH, post, send};
use crate::set::BackupSet;
use crate::store::BackupStore;

/// Most batches that are sent at a time.
const MAX_CONCURRENT_BATCHES: usize = 4;

impl Part {
    pub(super) fn restores(&self, compared: &Comparison) -> bool {
        let found = compared.found;
        (found == Difference::Missing || found.is_replaced(self.overwrites))
            && !self.refuses(compared)
    }

    /// Whether a session stays as it is, because its token in the backup may be spent.
    const fn refuses(&self, compared: &Comparison) -> bool {
        compared.has_spent_token && !self.forces
    }

    /// Tells the cluster what a batch may replace.
    fn write_mode(&self, batch: &mut Vec<u8>) {
        if self.overwrites {
            Frame::Overwrite.write(batch);
        }
        if self.forces {
            Frame::Force.write(batch);
        }
    }

    fn has(&self, key: SessionKey, name: Option<&str>) -> bool {
        self.sessions.is_empty()
            || self.sessions.contains(&key.session.to_string())
            || name.is_some_and(|name| self.sessions.contains(&format!("@{name}")))
    }
}

/// A session whose name another one has comes last. The loss of the name is a write, after which the other one would count as
/// newer than the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    Rivals,
}

/// What has become of a batch.
#[derive(Default)]
struct Sent {
    restored: u64,
    unusable: BTreeMap<SessionKey, Unusable>,
    compared: Vec<(SessionKey, Comparison)>,
    /// The sessions that a cluster before format 15 has got.
    uncompared: Vec<SessionKey>,
    /// The sessions that wait for [`Pass::Rivals`].
    rivals: Vec<SessionKey>,
}

impl Sent {
    /// Corrects the result of a refused batch by a later comparison. Returns whether spent tokens explain all that is not restored.
    fn note_refused(&mut self, later: &BTreeMap<SessionKey, Comparison>, part: &Part) -> bool {
        let expected = self.restored;
        for (key, compared) in self
            .compared
            .iter_mut()
            .filter(|(_, compared)| part.restores(compared))
        {
            match later.get(key) {
                Some(later) if later.found == Difference::Same => {}
                Some(later) if part.refuses(later) => {
                    compared.clone_from(later);
                    self.restored -= 1;
                }
                _ => return false,
            }
        }
        self.restored < expected
    }
}

/// Restores the newest version of each wanted session, except erased and damaged ones.
pub(super) async fn restore(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    wanted: &RestoreOptions,
    restored: &mut Restored,
) -> Result<(), Problem> {
    let (newest, part) = (newest(place, &set.groups).await?, &wanted.part);
    // Only the cluster can read a session's name.
    let has_names = part.sessions.iter().any(|session| session.starts_with('@'));
    let mut later = Vec::new();
    for group in &set.groups {
        environment::progress::say(&format!("restoring {}", group.group));
        let (list, condition) = salvage_list(place, &group.list).await?;
        restored.findings.add_list(group, &list, condition);
        let list = restored
            .of_taken_tenants(&without_older(&list, &newest))
            .without(|key| !has_names && !part.has(key, None));
        if list.len() > 0 || part.tenant.is_none() {
            let reader = PackReader::open(place, set, group, list, &mut restored.findings).await?;
            later.push((
                group,
                restore_group(servers, reader, wanted, Pass::First, restored).await?,
            ));
        }
    }
    for (group, rivals) in later.into_iter().filter(|(_, rivals)| !rivals.is_empty()) {
        let list = salvage_list(place, &group.list)
            .await?
            .0
            .without(|key| !rivals.contains(&key));
        let reader = PackReader::open(place, set, group, list, &mut restored.findings).await?;
        restore_group(servers, reader, wanted, Pass::Rivals, restored).await?;
    }
    Ok(())
}

async fn restore_group(
    servers: &Http,
    mut reader: PackReader<'_>,
    wanted: &RestoreOptions,
    pass: Pass,
    restored: &mut Restored,
) -> Result<BTreeSet<SessionKey>, Problem> {
    let mut rivals = BTreeSet::new();
    let (mut under_way, mut batches) = (FuturesUnordered::new(), 0);
    loop {
        while under_way.len() < MAX_CONCURRENT_BATCHES
            && let Some(batch) = reader.next_batch(&mut restored.findings).await?
        {
            batches += 1;
            under_way.push(restore_batch(servers, batches, batch, wanted, pass));
        }
        let Some(sent) = under_way.next().await.transpose()? else {
            return Ok(rivals);
        };
        rivals.extend(sent.rivals);
        restored.sessions += sent.restored;
        if sent.restored < sent.uncompared.len() as u64 {
            restored.maybe_skipped.extend(sent.uncompared);
        }
        for (key, why) in sent.unusable {
            restored.findings.add_session(key, why);
        }
        for (key, compared) in sent.compared {
            restored.add(key, compared);
        }
    }
}

/// Sends only the sessions that open: a node refuses a whole batch for one that does not.
async fn restore_batch(
    servers: &Http,
    number: usize,
    mut sessions: Vec<StoredSession>,
    wanted: &RestoreOptions,
    pass: Pass,
) -> Result<Sent, Problem> {
    let unusable = check::or_unchecked(check::sessions(servers, number, &sessions).await)?;
    sessions.retain(|session| !unusable.contains_key(&session.key));
    let (part, is_dry) = (&wanted.part, wanted.purpose == Purpose::DryRun);
    let mut comparisons = compare(servers, number, &sessions, part).await;
    if part.sessions.is_empty() && !part.overwrites && !is_dry {
        comparisons = check::or_unchecked(comparisons);
    }
    let (mut comparisons, mut batch, mut sent) = (
        comparisons?.into_iter(),
        Vec::new(),
        Sent {
            unusable,
            ..Sent::default()
        },
    );
    for session in &mut sessions {
        match comparisons.next() {
            None => sent.uncompared.push(session.key),
            Some(compared) if part.has(session.key, compared.name.as_deref()) => {
                if pass == Pass::First
                    && compared
                        .name_holder
                        .as_ref()
                        .is_some_and(|holder| *holder != session.key.session.to_string())
                {
                    sent.rivals.push(session.key);
                    continue;
                }
                if part.refuses(&compared) {
                    sent.compared.push((session.key, compared));
                    continue;
                }
                // Any other session is still sent: a restore that broke off may not have bound its name.
                if part.restores(&compared) {
                    sent.restored += 1;
                } else {
                    session.chunks.clear();
                }
                sent.compared.push((session.key, compared));
            }
            Some(_) => continue,
        }
        if !is_dry {
            batch = send_large(servers, std::mem::take(&mut session.chunks), batch).await?;
            session.frame.write(&mut batch);
        }
    }
    if !batch.is_empty() {
        part.write_mode(&mut batch);
        match send(servers, number, batch).await {
            // Only now has the cluster seen the content of large sessions, and a refresh may have come in between.
            Err(problem) if problem.exit() == Exit::Refused && part.overwrites => {
                let again = compare(servers, number, &sessions, part).await?;
                let keys = sessions.iter().map(|session| session.key);
                if !sent.note_refused(&keys.zip(again).collect(), part) {
                    return Err(problem);
                }
            }
            // The answer to a repeated request counts only what the first one has left.
            answer => sent.restored = sent.restored.max(answer?),
        }
    }
    Ok(sent)
}

async fn compare(
    servers: &Http,
    number: usize,
    sessions: &[StoredSession],
    part: &Part,
) -> Result<Vec<Comparison>, Problem> {
    let mut frames = Vec::new();
    for session in sessions {
        session.frame.write(&mut frames);
    }
    part.write_mode(&mut frames);
    let compared: Compared = post(servers, number, "/admin/v1/backups/compare", frames).await?;
    Ok(compared.sessions)
}

/// Adds the pieces of a session's body to a batch. Those of a large body are sent ahead.
async fn send_large(
    servers: &Http,
    pieces: Vec<Frame>,
    mut batch: Vec<u8>,
) -> Result<Vec<u8>, Problem> {
    let mut ahead = Vec::new();
    for piece in pieces {
        piece.write(&mut ahead);
        if ahead.len() >= BATCH {
            send(servers, 0, std::mem::take(&mut ahead)).await?;
        }
    }
    batch.append(&mut ahead);
    Ok(batch)
}
