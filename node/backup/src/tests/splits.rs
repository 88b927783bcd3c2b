//! Tests of backups before, during and after splits of the first region's shard.

use std::collections::BTreeSet;
use std::fs;

use environment::config::Keep;
use environment::exit::Exit;
use model::format::Format;
use model::id::ShardId;
use model::placement::{ShardTable, SlotRange, Split};

use super::*;
use crate::catalog;
use crate::keys::MissingKey;
use crate::prune::prune;
use crate::set::{shard_of, writer_of};

/// The splits of a region that was founded with one shard.
#[derive(Default)]
pub(super) struct Splits {
    published: Vec<Split>,
    /// How many of them their parents have applied.
    divided: usize,
    /// So many further reports lack the last split.
    stale_reports: usize,
    /// So many further exports of children are refused, as by a node whose table is behind.
    refusals: usize,
    /// A shard that no node reports.
    silent: Option<ShardId>,
}

impl Splits {
    fn table(&self, splits: usize) -> ShardTable {
        ShardTable::with_splits(1, self.published[..splits].into())
    }

    /// Adds a child of the widest shard to the table.
    fn publish(&mut self) {
        self.divide();
        let table = self.table(self.divided);
        let shards = (0..table.shards()).rev().map(ShardId);
        let widest = shards.max_by_key(|shard| table.slots(*shard).width());
        self.published.extend(table.halve(widest.unwrap()));
    }

    fn divide(&mut self) {
        self.divided = self.published.len();
    }

    fn split(&mut self) {
        self.publish();
        self.divide();
    }

    /// The slots that a shard names in its export, if it does. The outer `None` is a refusal.
    pub(super) fn exported(&mut self, group: &str) -> Option<Option<SlotRange>> {
        let (table, shard) = (self.table(self.divided), shard_of(group)?);
        if shard.0 > 0 && self.refusals > 0 {
            self.refusals -= 1;
            return None;
        }
        (shard.0 < table.shards()).then(|| table.slots_since_split(shard))
    }

    pub(super) fn report(&mut self, status: &mut ClusterStatus) {
        let shown = self.published.len() - usize::from(self.stale_reports > 0);
        self.stale_reports = self.stale_reports.saturating_sub(1);
        let first = &mut status.regions[0];
        (first.shards, first.founded_shards) = (self.table(shown).shards(), 1);
        first.splits = self.published[..shown]
            .iter()
            .map(|split| (*split).into())
            .collect();
        for split in &self.published[..self.divided] {
            if self.silent != Some(split.child) {
                status.groups.push(GroupStatus {
                    group: format!("r0-s{}", split.child.0),
                    ..status.groups[0].clone()
                });
            }
        }
    }
}

const SESSIONS: u8 = 64;
/// Sessions of the lower and of the upper half.
const LOWER: u8 = 3;
const UPPER: u8 = 60;

/// One of [`SESSIONS`] sessions with evenly spread slots.
fn spread(number: u8) -> SessionKey {
    let slot = Slot::wrapping(u16::from(number) * 256);
    SessionKey::new(TENANT, SessionId::new(region(0), slot, [number; 16]))
}

/// A cluster whose sessions live in this region.
async fn start(home: u16) -> Server {
    let cluster = Server::start(0).await;
    let lives = |number| (spread(number), State::Lives(home, Version::FIRST));
    cluster.world.lock().sessions = (0..SESSIONS).map(lives).collect();
    cluster
}

impl Server {
    fn split(&self) {
        self.world.lock().splits.split();
    }

    /// Lets so many requests pass before the next event.
    fn let_pass(&self, requests: usize) {
        (0..requests).for_each(|_| self.after("/", |_| {}));
    }

    async fn assert_has_each_once(&self, place: &BackupStore, set: &BackupSet) {
        assert_eq!((set.sessions(), set.missing), (self.now().len() as u64, 0));
        assert_eq!(self.restore(place, set).await, self.now());
    }

    async fn forget(&self, place: &BackupStore) -> u64 {
        let purged = purge_erased(&self.http, place, ForeignPlace::Refuse).await;
        purged.unwrap()
    }
}

/// The shards whose files have a session's key.
async fn files_with(place: &BackupStore, key: SessionKey) -> Vec<String> {
    let mut found = Vec::new();
    for group in keys::shards(place).await.unwrap() {
        if KeyFile::read(place, &group)
            .await
            .unwrap()
            .find(key)
            .is_some()
        {
            found.push(group);
        }
    }
    found
}

/// The backups that have stored the packs of a backup.
fn writers(set: &BackupSet) -> BTreeSet<&str> {
    let packs = set.groups.iter().flat_map(|group| &group.packs);
    packs.map(|pack| writer_of(&pack.name)).collect()
}

#[tokio::test]
async fn a_split_after_any_request_of_a_backup_leaves_each_session_in_it_once() {
    // The second split divides the first shard, the third one the second shard.
    for splits_before in 0..3 {
        for moment in 0..8 {
            for until_divided in [0, 1, 100] {
                let (cluster, place) = (start(0).await, BackupStore::in_memory());
                (0..splits_before).for_each(|_| cluster.split());
                cluster.back_up(&place).await;
                (0..SESSIONS)
                    .step_by(5)
                    .for_each(|number| cluster.world.lock().writes(spread(number)));
                cluster.let_pass(moment);
                cluster.after("/", |world| world.splits.publish());
                cluster.let_pass(until_divided);
                cluster.after("/", |world| world.splits.divide());
                for _ in 0..2 {
                    let set = cluster.back_up(&place).await;
                    cluster.assert_has_each_once(&place, &set).await;
                }
            }
        }
    }
}

#[tokio::test]
async fn a_split_after_each_request_makes_a_backup_read_no_shard_twice() {
    let (cluster, place) = (start(0).await, BackupStore::in_memory());
    for _ in 0..18 {
        cluster.after("/", |world| world.splits.split());
    }
    let set = cluster.back_up(&place).await;
    let mut exports = cluster.world.lock().requests.clone();
    exports.retain(|request| request.starts_with("GET /admin/v1/backup/r"));
    assert!(set.groups.len() > 4, "{exports:?}");
    assert_eq!(exports.len(), set.groups.len(), "{exports:?}");
    cluster.assert_has_each_once(&place, &set).await;
}

#[tokio::test]
async fn a_backup_waits_for_a_table_that_is_behind() {
    let (cluster, place) = (start(0).await, BackupStore::in_memory());
    cluster.split();
    cluster.world.lock().splits.stale_reports = 3;
    cluster.world.lock().splits.refusals = 3;
    let set = cluster.back_up(&place).await;
    assert_eq!(set.groups.len(), 3);
    cluster.assert_has_each_once(&place, &set).await;
}

#[tokio::test]
async fn a_backup_without_a_child_fails_unless_it_may_be_partial() {
    let (cluster, place) = (start(0).await, BackupStore::in_memory());
    (0..2).for_each(|_| cluster.split());
    cluster.world.lock().splits.silent = Some(ShardId(1));
    let wanted = |partial| CreateOptions {
        full: false,
        partial,
        foreign: ForeignPlace::Refuse,
    };
    let refused = create(&cluster.http, &place, wanted(false)).await;
    assert_eq!(refused.unwrap_err().exit(), Exit::Unavailable);
    let set = create(&cluster.http, &place, wanted(true)).await.unwrap();
    assert_eq!(set.sessions(), u64::from(SESSIONS / 2));
    cluster.world.lock().splits.silent = None;
    let next = cluster.back_up(&place).await;
    cluster.assert_has_each_once(&place, &next).await;
}

#[tokio::test]
async fn sessions_that_move_into_a_shard_that_was_read_and_split_are_found_in_its_children() {
    let (cluster, place) = (start(1).await, BackupStore::in_memory());
    cluster.after("/admin/v1/backup/r0-s0", |world| {
        (0..SESSIONS).for_each(|number| world.moves(spread(number), 0));
        (0..3).for_each(|_| world.splits.split());
    });
    let set = cluster.back_up(&place).await;
    assert_eq!(set.groups[0].sessions, u64::from(SESSIONS));
    cluster.assert_has_each_once(&place, &set).await;
}

#[tokio::test]
async fn both_halves_use_the_packs_of_their_parent_until_they_are_split_again() {
    let (cluster, (_folder, place)) = (start(0).await, folder());
    let first = cluster.back_up(&place).await;
    cluster.split();
    let second = cluster.back_up(&place).await;
    assert_eq!(writers(&second), [first.name.as_str()].into());
    assert_eq!(second.content(), first.content());
    let sizes = catalog::summaries(&place).await.unwrap();
    assert_eq!(sizes[1].bytes, sizes[0].bytes, "a pack counts once");
    assert_eq!(files_with(&place, spread(UPPER)).await, ["r0-s0", "r0-s1"]);

    let last = Keep {
        last: 1,
        daily: 0,
        weekly: 0,
        monthly: 0,
    };
    assert_eq!(prune(&place, last).await.unwrap().removed.len(), 1);
    assert_eq!(files_with(&place, spread(UPPER)).await, ["r0-s1"]);
    cluster.assert_has_each_once(&place, &second).await;

    (0..2).for_each(|_| cluster.split());
    let third = cluster.back_up(&place).await;
    assert_eq!(writers(&third), [third.name.as_str()].into());
    let fourth = cluster.back_up(&place).await;
    assert_eq!(writers(&fourth), writers(&third));
    cluster.assert_has_each_once(&place, &fourth).await;
}

#[tokio::test]
async fn an_erasure_after_a_split_reaches_the_backups_from_before_and_after() {
    let (cluster, (_folder, place)) = (start(0).await, folder());
    let before = cluster.back_up(&place).await;
    cluster.split();
    let after = cluster.back_up(&place).await;
    assert_eq!(cluster.forget(&place).await, 0);
    cluster.assert_has_each_once(&place, &before).await;

    let erase = |number| {
        cluster
            .world
            .lock()
            .sessions
            .insert(spread(number), State::Erased)
    };
    erase(LOWER);
    erase(UPPER);
    assert_eq!(cluster.forget(&place).await, 3);
    // The next backup finds this erasure in a grandchild.
    (0..2).for_each(|_| cluster.split());
    erase(UPPER + 1);
    cluster.back_up(&place).await;
    for number in [LOWER, UPPER, UPPER + 1] {
        assert!(files_with(&place, spread(number)).await.is_empty());
    }
    for set in [before, after] {
        let verified = verify::verify(Ok(&cluster.http), &place, &set).await;
        let findings = verified.unwrap().findings;
        assert_eq!((findings.erased.len(), findings.damaged), (3, 0));
        assert_eq!(cluster.restore(&place, &set).await, cluster.now());
    }
}

/// The shard is split after it was read. Then another process runs `pspd backup forget`, before the keys are stored.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(
    clippy::disallowed_methods,
    reason = "the server answers only when the other command is done"
)]
async fn a_key_that_a_child_erases_during_a_backup_does_not_come_back() {
    let (cluster, (folder, place)) = (start(0).await, folder());
    let other = BackupStore::open(folder.path().to_str().unwrap()).unwrap();
    cluster.after("/admin/v1/backup/r0-s0", move |world| {
        world.splits.split();
        world.sessions.insert(spread(UPPER), State::Erased);
        let forgets = async {
            let file = KeyFile::read(&other, "r0-s0").await.unwrap();
            file.replace(&KeyChanges::default()).await.unwrap().unwrap();
        };
        block_in_place(|| Handle::current().block_on(forgets));
    });
    let set = cluster.back_up(&place).await;
    assert!(files_with(&place, spread(UPPER)).await.is_empty());
    assert_eq!(cluster.restore(&place, &set).await, cluster.now());
}

#[tokio::test]
async fn keys_that_the_file_of_a_parent_has_lost_are_taken_from_that_of_its_child() {
    let (cluster, (folder, place)) = (start(0).await, folder());
    let before = cluster.back_up(&place).await;
    cluster.split();
    for name in ["keys/r0-s0", "keys/r0-s0.copy"] {
        fs::remove_file(folder.path().join(name)).unwrap();
    }
    cluster.back_up(&place).await;
    assert_eq!(files_with(&place, spread(UPPER)).await, ["r0-s1"]);
    cluster.assert_has_each_once(&place, &before).await;
    let missing_key = async |group: &str| {
        let file = KeyFile::read(&place, group).await.unwrap();
        file.missing_key(&before)
    };
    assert!(missing_key("r0-s0").await == MissingKey::Lost);
    assert!(
        missing_key("r0-s1").await == MissingKey::Erased,
        "a new file has lost nothing"
    );
}

#[tokio::test]
async fn only_the_founding_shards_are_asked_for_ledgers() {
    let (cluster, (_folder, place)) = (damage::with_ledgers(Format::NEWEST).await, folder());
    (0..2).for_each(|_| cluster.split());
    let set = cluster.back_up(&place).await;
    let with_ledgers = set.groups.iter().filter(|group| group.ledgers.is_some());
    let names: Vec<&str> = with_ledgers.map(|group| group.group.as_str()).collect();
    assert_eq!((names, set.groups.len()), (vec!["r0-s0", "r1-s0"], 4));
    let loaded = BackupSet::load(&place, None).await.unwrap();
    assert_eq!(loaded.groups[0].pack_slots, Some(Slot::COUNT / 4));
}
