//! Lets a cluster open the sessions and name keys of a backup. The master key stays on its nodes, and they store nothing.

use std::collections::BTreeMap;

use api::admin::{Checked, Unopened};
use client::Http;
use environment::console;
use environment::exit::{Exit, Problem};
use model::backup::Frame;
use model::codec::Blob;
use model::id::{SessionKey, TenantId};

use super::findings::{Findings, Unusable};
use super::keys::{KeyFile, MissingKey, NAME_KEYS};
use super::lists::{name_key_row, salvage_list};
use super::packs::{PackReader, StoredSession};
use super::send::post;
use super::set::{BackupSet, FORMAT_WITH_LEDGERS};
use super::store::{BackupStore, Condition};
use super::tenants::Tenants;

const PATH: &str = "/admin/v1/backup/check";

fn reason(unopened: &Unopened) -> Unusable {
    let lacking = unopened.missing_master_key;
    lacking.map_or(Unusable::DoesNotOpen, Unusable::NoMasterKey)
}

/// The sessions that do not open. The number of the batch chooses the node.
pub(crate) async fn sessions(
    servers: &Http,
    number: usize,
    sessions: &[StoredSession],
) -> Result<BTreeMap<SessionKey, Unusable>, Problem> {
    let mut frames = Vec::new();
    for session in sessions {
        for chunk in &session.chunks {
            if let Frame::Chunk(_, _, id, data) = chunk {
                Frame::ChunkHash(*id, *blake3::hash(&data.0).as_bytes()).write(&mut frames);
            }
        }
        session.frame.write(&mut frames);
    }
    let checked: Checked = post(servers, number, PATH, frames).await?;
    let unusable = checked.unopened.iter().filter_map(|unopened| {
        let session = sessions.get(unopened.position)?;
        Some((session.key, reason(unopened)))
    });
    Ok(unusable.collect())
}

/// Whether the cluster has another master key than the backup: none of the first intact sessions opens. `false` for a
/// backup without any.
pub(crate) async fn has_other_master_key(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
) -> Result<bool, Problem> {
    let findings = &mut Findings::default();
    for group in &set.groups {
        let list = salvage_list(place, &group.list).await?.0;
        let mut reader = PackReader::open(place, set, group, list, findings).await?;
        if let Some(batch) = reader.next_batch(findings).await? {
            return Ok(sessions(servers, 0, &batch).await?.len() == batch.len());
        }
    }
    Ok(false)
}

/// Why a [`Frame::NameKey`] does not open, if it does not.
pub(crate) async fn name_key(servers: &Http, frame: &Frame) -> Result<Option<Unusable>, Problem> {
    let mut frames = Vec::new();
    frame.write(&mut frames);
    let checked: Checked = post(servers, 0, PATH, frames).await?;
    Ok(checked.unopened.first().map(reason))
}

/// Nodes of 0.9.0 and before refuse a check. A restore then sends them everything.
pub(crate) fn or_unchecked<T: Default>(checked: Result<T, Problem>) -> Result<T, Problem> {
    match checked {
        Err(problem) if matches!(problem.exit(), Exit::Refused | Exit::NotFound) => {
            Ok(T::default())
        }
        checked => checked,
    }
}

/// The name keys of a backup's tenants, each as a [`Frame::NameKey`]. Reports those that are needed and missing.
pub(crate) async fn name_keys(
    place: &BackupStore,
    set: &BackupSet,
    tenants: &Tenants,
    findings: &mut Findings,
) -> Result<Vec<(TenantId, Frame)>, Problem> {
    let file = KeyFile::read(place, NAME_KEYS).await?;
    // Early releases wrote no such file.
    if file.condition != Condition::Missing || set.format >= FORMAT_WITH_LEDGERS {
        findings.add_object(&file.name, file.condition);
    }
    let mut keys = Vec::new();
    for tenant in tenants.all.values() {
        if let Some(form) = file.find(name_key_row(tenant.id, tenant.made_by)) {
            let form = Blob(form.to_vec().into());
            keys.push((tenant.id, Frame::NameKey(tenant.id, form)));
        } else if tenants.needs_name_key(tenant) {
            if file.missing_key(set) == MissingKey::Lost {
                findings.add_name_key(tenant.id, Unusable::NoKey);
            } else {
                console::note(&format!(
                    "the backup has no name key of {}, so its names stay sealed: this is expected only if it was erased since, or its region did not answer",
                    tenant.name
                ));
            }
        }
    }
    Ok(keys)
}
