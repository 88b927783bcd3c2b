//! Random operations, faults and crashes, compared with a model. A seed repeats a run.
//!
//! For each group, the model keeps every state since the last crash, and the last acknowledged one. After a crash, the
//! log must hold one of the states from the acknowledged one on. So no acknowledged operation is missing, the order is
//! right, and nothing is invented.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::log::StepResult;

/// Splitmix64. Separate from the disk's generator, so that neither influences the other.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        (mixed ^ (mixed >> 27))
            .wrapping_mul(0x94D0_49BB_1331_11EB)
            .rotate_left(31)
            % bound
    }

    fn size(&mut self, bound: u64) -> usize {
        usize::try_from(self.below(bound)).unwrap()
    }

    fn group(&mut self, bound: u32) -> u32 {
        u32::try_from(self.below(bound.into())).unwrap()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct State {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, (u64, usize)>,
}

struct Model {
    states: Vec<State>,
    acknowledged: Arc<AtomicUsize>,
    committed: Vec<Option<LogId>>,
    term: u64,
}

impl Model {
    fn from(state: State, term: u64) -> Self {
        Self {
            states: vec![state],
            acknowledged: Arc::default(),
            committed: vec![None],
            term,
        }
    }

    fn now(&self) -> &State {
        self.states.last().unwrap()
    }

    fn step(&mut self, change: impl FnOnce(&mut State)) {
        let mut next = self.now().clone();
        change(&mut next);
        self.states.push(next);
    }

    /// Returns a callback that marks all steps until now as acknowledged.
    fn callback(&self) -> Callback {
        let (steps, acknowledged) = (self.states.len() - 1, Arc::clone(&self.acknowledged));
        Box::new(move |result| {
            if result.is_ok() {
                assert!(
                    acknowledged.swap(steps, Ordering::Relaxed) <= steps,
                    "callbacks come in order"
                );
            }
        })
    }

    fn last(&self) -> Option<u64> {
        self.now().entries.keys().next_back().copied()
    }
}

fn seen(log: &GroupLog) -> State {
    let entries = read_all(log);
    for found in &entries {
        assert_eq!(
            *found,
            entry(found.id.term, found.id.index, found.payload.len())
        );
    }
    let entries = entries
        .iter()
        .map(|entry| (entry.id.index, (entry.id.term, entry.payload.len())))
        .collect();
    State {
        vote: log.vote(),
        purged: log.state().purged,
        entries,
    }
}

fn operate(log: &GroupLog, model: &mut Model, rng: &mut Rng) {
    let last = model.last();
    match rng.below(20) {
        0..=10 => append_some(log, model, rng),
        11 | 12 => {
            model.term += 1;
            let vote = vote(model.term);
            model.step(|state| state.vote = Some(vote));
            log.save_vote(vote, model.callback());
        }
        13 => truncate_some(log, model, rng),
        14 | 15 => purge_some(log, model, rng),
        16 | 17 => {
            let committed = last.and_then(|last| log.id_at(last.saturating_sub(rng.below(3))));
            model.committed.push(committed);
            log.save_committed(committed);
        }
        _ => {
            let from = rng.below(last.unwrap_or(0) + 3);
            let max = rng.size(9000);
            let found = log.read(from, from + rng.below(20), max).unwrap();
            let bytes: usize = found.iter().map(|entry| entry.payload.len()).sum();
            assert!(bytes <= max || found.len() == 1);
            for found in found {
                assert_eq!(
                    model.now().entries.get(&found.id.index),
                    Some(&(found.id.term, found.payload.len()))
                );
            }
        }
    }
    assert_eq!(
        log.state().last.map(|last| last.index),
        model
            .last()
            .or_else(|| model.now().purged.map(|purged| purged.index))
    );
}

fn append_some(log: &GroupLog, model: &mut Model, rng: &mut Rng) {
    let first = match (model.last(), model.now().purged) {
        (Some(last), _) => last + 1,
        (None, purged) => purged.map_or(0, |purged| purged.index + 1) + 3 * (rng.below(8) / 7),
    };
    let mut batch = Vec::new();
    for index in first..first + 1 + rng.below(6) {
        let length = rng.size(3) * rng.size(2500);
        let term = model.term;
        batch.push(entry(term, index, length));
        model.step(|state| {
            state.entries.insert(index, (term, length));
        });
    }
    log.append(batch, model.callback());
}

fn truncate_some(log: &GroupLog, model: &mut Model, rng: &mut Rng) {
    let committed = model
        .committed
        .iter()
        .flatten()
        .map(|committed| committed.index)
        .max();
    // Committed entries are never truncated.
    let keep = model
        .last()
        .and_then(|last| last.checked_sub(rng.below(7)))
        .max(committed);
    model.step(|state| {
        state
            .entries
            .retain(|index, _| keep.is_some_and(|keep| *index <= keep));
    });
    log.truncate_after(keep, model.callback());
    // A leader never uses an index twice.
    model.term += 1;
}

fn purge_some(log: &GroupLog, model: &mut Model, rng: &mut Rng) {
    let beyond = if rng.below(10) == 0 { 5 } else { 0 };
    let upto = model.last().unwrap_or(4).saturating_sub(rng.below(12)) + beyond;
    let term = model
        .now()
        .entries
        .get(&upto)
        .map_or(model.term, |(term, _)| *term);
    if model.now().purged.is_none_or(|purged| purged.index < upto) {
        model.step(|state| {
            state.purged = Some(id(term, upto));
            state.entries.retain(|index, _| *index > upto);
        });
    }
    log.purge(id(term, upto));
}

/// Checks a group after a restart against its allowed states, and continues from the found one.
fn check(log: &GroupLog, model: &mut Model, what: &str) {
    let found = seen(log);
    let acknowledged = model.acknowledged.load(Ordering::Relaxed);
    let allowed = &model.states[acknowledged..];
    assert!(
        allowed.contains(&found),
        "{what}: {found:?} is none of {allowed:?}"
    );
    let committed = log.committed();
    assert!(
        model.committed.contains(&committed),
        "{what}: {committed:?}"
    );
    if let Some(committed) = committed {
        let purged = found
            .purged
            .is_some_and(|purged| committed.index <= purged.index);
        assert!(
            purged || log.id_at(committed.index) == Some(committed),
            "{what}: {committed:?} is not in {found:?}"
        );
    }
    let bytes: usize = found.entries.values().map(|(_, length)| length + 40).sum();
    assert_eq!(log.bytes(), bytes as u64, "{what}");
    *model = Model::from(found, model.term);
    model.committed.push(committed);
}

fn run(seed: u64) {
    let (mut rng, mut disk) = (Rng(seed), SimDisk::new(!seed));
    let groups = 1 + rng.group(5);
    let mut models: Vec<_> = (0..groups)
        .map(|_| Model::from(State::default(), 1))
        .collect();
    for incarnation in 0..6 {
        let config = LogConfig {
            segment_bytes: 32 << 10,
            batch_bytes: 1 + rng.group(12_000),
            tail_bytes_per_group: rng.size(20_000),
            tail_bytes: 30_000,
            watermark_every: Duration::from_millis(rng.below(2) * 1000),
            max_segments: 400,
            ..LogConfig::default()
        };
        let (engine, mut writer, _) = open(&disk, config);
        for (group, model) in (0..).zip(&mut models) {
            check(
                &engine.group(group),
                model,
                &format!("seed {seed} incarnation {incarnation} group {group}"),
            );
        }
        match rng.below(4) {
            0 => disk.interrupt_sync(rng.below(60)),
            1 => disk.fail_write(rng.below(60), io::ErrorKind::Other),
            2 => disk.fail_sync(rng.below(60), io::ErrorKind::Other),
            _ => {}
        }
        for _ in 0..rng.below(400) {
            let group = rng.group(groups);
            operate(&engine.group(group), &mut models[group as usize], &mut rng);
            if rng.below(3) == 0 && writer.step() == StepResult::Ended {
                break;
            }
            if rng.below(100) == 0 {
                disk.set_full(true);
                writer.run_until_idle();
                disk.set_full(false);
            }
        }
        if rng.below(4) == 0 {
            drop(engine);
            writer.run_until_idle();
        }
        let next = match rng.below(4) {
            0 => disk.crash(CrashKeeps::Nothing),
            1 => disk.crash(CrashKeeps::Everything),
            2 => disk.crash(CrashKeeps::Random),
            _ => disk.kill(),
        };
        // The crash comes first: the dead writer calls its callbacks, and can change nothing any more.
        drop(writer);
        disk = next;
    }
}

#[test]
fn random_runs_agree_with_the_model() {
    run_seeds(0..80);
}

#[test]
fn random_runs_agree_with_more_seeds() {
    run_seeds(80..400);
}

fn run_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        println!("seed {seed}");
        run(seed);
    }
}
