//! Verifies a backup: every object must be as it was stored, and every listed session must be in a pack with the listed
//! content.

use model::id::SessionKey;
use std::collections::BTreeSet;

use model::backup::{Frame, content_hash};

use super::lists::{SessionList, decode_entry};
use super::set::{BackupSet, ContentHash, Group};
use super::store::BackupStore;
use environment::exit::{Exit, OrProblem as _, Problem};

/// Reads and verifies a whole backup.
pub async fn verify(place: &BackupStore, set: &BackupSet) -> Result<(), Problem> {
    place.get(&set.tenants).await?;
    for group in &set.groups {
        environment::progress::say(&format!("verifying {}", group.group));
        let content = read(place, group).await?;
        if content.text() != group.content {
            let what = format!("{}: its content is not what was backed up", group.group);
            return Err(Problem::new(Exit::Failed, what));
        }
        if let Some(ledgers) = &group.ledgers {
            super::ledgers::verify(place, ledgers).await?;
        }
    }
    Ok(())
}

/// Reads the list of a shard.
pub(crate) async fn list_of(place: &BackupStore, group: &Group) -> Result<SessionList, Problem> {
    let list = SessionList::read(&place.get(&group.list).await?);
    list.ok_or_else(|| Problem::new(Exit::Failed, format!("{} is damaged", group.list.name)))
}

/// Reads the packs of a shard, and returns the combined hash of its sessions. Fails if a listed session is in no pack.
async fn read(place: &BackupStore, group: &Group) -> Result<ContentHash, Problem> {
    let list = list_of(place, group).await?;
    let (mut sum, mut found) = (ContentHash::default(), BTreeSet::new());
    // The newest pack comes first, because older packs also have older versions of the same sessions.
    for pack in group.packs.iter().rev() {
        let (mut bytes, mut chunks) = (place.get(pack).await?, Vec::new());
        let damaged = || format!("{} is damaged", pack.name);
        while let Some(frame) = Frame::read(&mut bytes).or_problem(Exit::Failed, damaged)? {
            match frame {
                Frame::Chunk(.., data) => chunks.push(data),
                Frame::Session(tenant, session, arrival) => {
                    let key = SessionKey::new(tenant, session);
                    let hash = content_hash(key, &arrival, &std::mem::take(&mut chunks));
                    let wanted = list.find(key).map(decode_entry);
                    if wanted == Some((arrival.live.version, hash)) && found.insert(key) {
                        sum.add(&hash);
                    }
                }
                _ => {}
            }
        }
    }
    let missing = group.sessions.saturating_sub(found.len() as u64);
    if missing > 0 {
        let what = format!("{}: {missing} sessions are in no pack", group.group);
        return Err(Problem::new(Exit::Failed, what));
    }
    Ok(sum)
}
