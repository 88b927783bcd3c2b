//! Backs up the ledgers and audit logs of a shard, and restores them. Records and closed invoices never change, so a backup stores
//! only those that the last one lacks, and a summary of each ledger.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use api::admin::{BackupInput, KnownLedger, KnownRecords};
use http::Method;
use model::backup::Frame;
use model::id::TenantId;
use model::shard::{LedgerHead, LedgerPart, LedgerSummary};
use model::status::GroupStatus;
use model::tenant::Tenant;

use super::cluster_tenants::read_tenants;
use super::findings::Findings;
use super::frames::with_retries;
use super::send::{BATCH, send, send_one};
use super::set::{BackupSet, Group, Ledgers};
use super::source::SourceCluster;
use super::store::{BackupStore, Object};
use super::tenants::Tenants;
use client::{Call, Http};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem, chain};

/// The size of a pack, in bytes, from which it is stored.
const PACK: usize = 64 << 20;

/// The summaries of ledgers, by tenant.
pub(crate) type Summaries = BTreeMap<TenantId, Box<LedgerSummary>>;

fn damaged(object: &Object) -> String {
    format!("{} is damaged", object.name)
}

/// The parts of ledgers in an object, in order.
async fn parts(
    place: &BackupStore,
    object: &Object,
) -> Result<Vec<(TenantId, LedgerPart)>, Problem> {
    let (mut bytes, mut parts) = (place.get(object).await?, Vec::new());
    while let Some(frame) = Frame::read(&mut bytes).or_problem(Exit::Failed, || damaged(object))? {
        let Frame::Ledger(tenant, part) = frame else {
            return Err(Problem::new(Exit::Failed, damaged(object)));
        };
        parts.push((tenant, part));
    }
    Ok(parts)
}

async fn summaries_of(place: &BackupStore, ledgers: &Ledgers) -> Result<Summaries, Problem> {
    let summary = |(tenant, part)| match part {
        LedgerPart::Summary(summary) => Ok((tenant, summary)),
        LedgerPart::Records(_) | LedgerPart::Invoice(_) | LedgerPart::Audit(..) => {
            Err(Problem::new(Exit::Failed, damaged(&ledgers.summaries)))
        }
    };
    parts(place, &ledgers.summaries)
        .await?
        .into_iter()
        .map(summary)
        .collect()
}

/// The summaries of all ledgers in a backup.
pub(crate) async fn summaries(place: &BackupStore, set: &BackupSet) -> Result<Summaries, Problem> {
    let extent = |LedgerSummary { position, .. }: &LedgerSummary| {
        (
            position.head.records,
            position.audit.records,
            position.invoice,
        )
    };
    let mut all = Summaries::new();
    for ledgers in set.ledgers() {
        // A ledger that moved during the backup may be in two groups.
        for (tenant, summary) in summaries_of(place, ledgers).await? {
            if all
                .get(&tenant)
                .is_none_or(|other| extent(other) <= extent(&summary))
            {
                all.insert(tenant, summary);
            }
        }
    }
    Ok(all)
}

/// Stores the ledgers of the founding shards, and adds them to their `groups`. Returns those of the record groups.
/// `base` is the last backup.
pub(crate) async fn back_up(
    source: &SourceCluster<'_>,
    place: &BackupStore,
    set: &str,
    base: Option<&BackupSet>,
    groups: &mut [Group],
) -> Result<BTreeMap<String, Ledgers>, Problem> {
    let tenants = if source.has_moves() {
        Some(read_tenants(source).await?)
    } else {
        None
    };
    for group in &mut *groups {
        let Some(shard) = source.founding_shard(&group.group) else {
            continue;
        };
        let mut before = base.iter().flat_map(|base| &base.groups);
        let before = before.find(|before| before.group == group.group);
        let before = before.and_then(|before| before.ledgers.as_ref());
        group.ledgers = Some(back_up_shard(source, shard, place, set, before).await?);
    }
    let mut records = BTreeMap::new();
    let mut unread = VecDeque::from(source.record_groups());
    while let Some(group) = &unread.pop_front() {
        let before = base.and_then(|base| base.records.get(&group.group));
        records.insert(
            group.group.clone(),
            back_up_shard(source, group, place, set, before).await?,
        );
        if unread.is_empty() && source.missing().is_none() {
            // Tenants may have gone to a group that is newer than the backup.
            source.refresh().await?;
            unread.extend(source.record_groups());
            unread.retain(|group| !records.contains_key(&group.group));
        }
    }
    if let Some(tenants) = tenants
        && source.missing().is_none()
    {
        check_complete(
            place,
            Tenants::read(tenants.frames.into())?,
            groups
                .iter()
                .filter_map(|group| group.ledgers.as_ref())
                .chain(records.values())
                .collect(),
        )
        .await?;
    }
    Ok(records)
}

/// Fails if a ledger has moved to a group that was read before.
async fn check_complete(
    place: &BackupStore,
    tenants: Tenants,
    stored: Vec<&Ledgers>,
) -> Result<(), Problem> {
    let mut found = BTreeSet::new();
    for ledgers in stored {
        found.extend(summaries_of(place, ledgers).await?.into_keys());
    }
    tenants
        .all
        .values()
        .find(|tenant| !found.contains(&tenant.id))
        .map_or(Ok(()), |tenant| {
            Err(Problem::new(
                Exit::Unavailable,
                format!("the ledger of {} has moved during the backup", tenant.name),
            )
            .hint("try again"))
        })
}

async fn back_up_shard(
    source: &SourceCluster<'_>,
    shard: &GroupStatus,
    place: &BackupStore,
    set: &str,
    mut base: Option<&Ledgers>,
) -> Result<Ledgers, Problem> {
    if let Some(ledgers) = base
        && !place.salvage(&ledgers.summaries).await?.1.is_intact()
    {
        base = None;
    }
    match with_retries(|| read(source, shard, place, set, base)).await {
        Err(problem) if problem.exit() == Exit::Refused && base.is_some() => {
            console::note(&format!(
                "{}: the ledgers of {} are stored again",
                chain(&problem),
                shard.group
            ));
            with_retries(|| read(source, shard, place, set, None)).await
        }
        read => read,
    }
}

async fn read(
    source: &SourceCluster<'_>,
    shard: &GroupStatus,
    place: &BackupStore,
    set: &str,
    base: Option<&Ledgers>,
) -> Result<Ledgers, Problem> {
    let (known, mut packs) = match base {
        Some(base) => (summaries_of(place, base).await?, base.packs.clone()),
        None => Default::default(),
    };
    let position = |(tenant, summary): (TenantId, Box<LedgerSummary>)| KnownLedger {
        tenant: tenant.0,
        records: summary.position.head.records,
        hash: hex::encode(summary.position.head.hash),
        audit: Some(*summary.position.audit)
            .filter(|audit| audit.records > 0)
            .map(|audit| KnownRecords {
                records: audit.records,
                hash: hex::encode(audit.hash),
            }),
        invoice: summary.position.invoice.map(|month| month.to_string()),
    };
    let wanted = BackupInput {
        sessions: None,
        ledgers: Some(known.into_iter().map(position).collect()),
    };
    let path = format!("/admin/v1/backup/{}", shard.group);
    let call = Call::new(Method::POST, &path).json(&wanted);
    let mut frames = source.export(shard, &call).await?;
    let name = format!("ledgers/{set}/{}", shard.group);
    let (mut pack, mut summaries) = (Vec::new(), Vec::new());
    loop {
        let frame = frames.next().await?;
        let is_last = matches!(frame, Frame::End(_));
        match &frame {
            Frame::Ledger(_, LedgerPart::Summary(_)) => frame.write(&mut summaries),
            Frame::Ledger(..) => frame.write(&mut pack),
            _ => {}
        }
        if pack.len() >= PACK || is_last && !pack.is_empty() {
            let pack = std::mem::take(&mut pack).into();
            packs.push(place.put(&format!("{name}-{}", packs.len()), pack).await?);
        }
        if is_last {
            let summaries = place.put(&name, summaries.into()).await?;
            return Ok(Ledgers { summaries, packs });
        }
    }
}

/// Whether all objects of a shard's ledgers are as they were stored. The others are added to `findings`.
pub(crate) async fn are_intact(
    place: &BackupStore,
    ledgers: &Ledgers,
    findings: &mut Findings,
) -> Result<bool, Problem> {
    let mut are_intact = true;
    for object in ledgers.packs.iter().chain([&ledgers.summaries]) {
        let (_, condition) = place.salvage(object).await?;
        findings.add_object(&object.name, condition);
        are_intact &= condition.is_intact();
    }
    Ok(are_intact)
}

/// Checks that the packs have each ledger's records without a gap, up to the head in its summary.
pub(crate) async fn verify(place: &BackupStore, ledgers: &Ledgers) -> Result<(), Problem> {
    let mut heads: BTreeMap<TenantId, LedgerHead> = BTreeMap::new();
    for pack in &ledgers.packs {
        for (tenant, part) in parts(place, pack).await? {
            let LedgerPart::Records(records) = part else {
                continue;
            };
            let head = heads.entry(tenant).or_default();
            for record in records {
                // A ledger that has left its group and come back is stored again from its beginning.
                if record.number <= head.records {
                    continue;
                }
                *head = LedgerHead {
                    records: head.records + 1,
                    hash: record.hash_after(&head.hash),
                };
            }
        }
    }
    for (tenant, summary) in summaries_of(place, ledgers).await? {
        if heads.get(&tenant).copied().unwrap_or_default() != summary.position.head {
            let what = format!(
                "{}: the ledger of tenant {} is not whole",
                ledgers.summaries.name, tenant.0
            );
            return Err(Problem::new(Exit::Failed, what));
        }
    }
    Ok(())
}

/// Restores the ledgers of these tenants, if the backup has ledgers. Returns the names of those that did not get
/// theirs. The operator has only an audit log.
pub(crate) async fn restore(
    servers: &Http,
    place: &BackupStore,
    set: &BackupSet,
    mut summaries: Summaries,
    tenants: Vec<&Tenant>,
) -> Result<Vec<String>, Problem> {
    if set.ledgers().next().is_none() {
        return Ok(Vec::new());
    }
    let taken: BTreeSet<TenantId> = tenants.iter().map(|tenant| tenant.id).collect();
    summaries.retain(|tenant, _| taken.contains(tenant) || *tenant == TenantId::OPERATOR);
    let mut batch = Vec::new();
    for pack in set.ledgers().flat_map(|ledgers| &ledgers.packs) {
        environment::progress::say(&format!("restoring {}", pack.name));
        for (tenant, part) in parts(place, pack).await? {
            if let Some(summary) = summaries.get(&tenant) {
                Frame::RestoreLedger(tenant, part, summary.origin.clone()).write(&mut batch);
            }
            if batch.len() >= BATCH {
                send(servers, 0, std::mem::take(&mut batch)).await?;
            }
        }
    }
    if !batch.is_empty() {
        send(servers, 0, batch).await?;
    }
    let mut left_out = Vec::new();
    for Tenant { id, name, .. } in tenants {
        let mut why = "the backup does not have it, or it is damaged there".to_owned();
        if let Some(summary) = summaries.remove(id) {
            let origin = summary.origin.clone();
            match send_one(
                servers,
                &Frame::RestoreLedger(*id, LedgerPart::Summary(summary), origin),
            )
            .await
            {
                Ok(()) => continue,
                Err(problem) if problem.exit() == Exit::Refused => why = chain(&problem),
                Err(problem) => return Err(problem),
            }
        }
        console::note(&format!("the ledger of {name} was left out: {why}"));
        left_out.push(name.clone());
    }
    Ok(left_out)
}

/// Takes the ledgers of which an object is damaged out of a table of contents.
pub(crate) async fn drop_damaged(
    place: &BackupStore,
    set: &mut BackupSet,
    findings: &mut Findings,
) -> Result<(), Problem> {
    for (group, ledgers) in std::mem::take(&mut set.records) {
        if are_intact(place, &ledgers, findings).await? {
            set.records.insert(group, ledgers);
        }
    }
    for group in &mut set.groups {
        if let Some(ledgers) = &group.ledgers
            && !are_intact(place, ledgers, findings).await?
        {
            group.ledgers = None;
        }
    }
    Ok(())
}
