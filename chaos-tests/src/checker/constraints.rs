//! Constraints that follow from a session's answers alone. They keep the search ([`super::linearizable`]) from orders
//! that are impossible.

use std::collections::{BTreeSet, HashMap, HashSet};

use model::id::Version;

use super::register::{Answer, Call, Event, Expiry, FIELDS};

/// What the answers say about a version, wherever it is in the order.
#[derive(Clone, Copy, Default)]
pub(super) struct VersionFacts {
    /// The values of its fields, as far as they are known.
    pub(super) fields: [Option<u64>; FIELDS],
    /// The position of the acknowledged write that created it.
    pub(super) owner: Option<usize>,
}

/// What the answers say about each version that they name.
pub(super) fn version_facts(events: &[Event]) -> HashMap<Version, VersionFacts> {
    let mut pins: HashMap<Version, VersionFacts> = HashMap::new();
    for (at, event) in events.iter().enumerate() {
        let (version, fields, owner) = match (event.call, event.answer) {
            (_, Answer::Found(version, fields)) => (version, fields, None),
            (Call::Write(sets, _) | Call::Create(sets), Answer::Done(Some(version))) => {
                (version, sets.fields, Some(at))
            }
            _ => continue,
        };
        let pin = pins.entry(version).or_default();
        pin.owner = pin.owner.or(owner);
        for (field, seen) in pin.fields.iter_mut().zip(fields) {
            *field = field.or(seen);
        }
    }
    pins
}

/// Stands for every value and expiry that no answer ever showed.
const UNSEEN: u64 = u64::MAX;

/// The same history, with [`UNSEEN`] instead of each value that no answer shows. Such values are interchangeable, and
/// orders that differ only in them now lead to the same states.
pub(super) fn merge_unseen_values(events: &[Event]) -> Vec<Event> {
    let (seen, ends) = shown(events);
    let mut events = events.to_vec();
    for event in &mut events {
        if let Call::Write(sets, _) | Call::Create(sets) = &mut event.call {
            for value in sets.fields.iter_mut().flatten() {
                if !seen.contains(value) {
                    *value = UNSEEN;
                }
            }
            if let Expiry::At(end) = &mut sets.expires
                && !ends.contains(end)
            {
                *end = UNSEEN;
            }
        }
    }
    events
}

/// The same history, in which unknown writes change nothing if they have no condition and no answer shows their values.
pub(super) fn relax_unseen_writes(mut events: Vec<Event>) -> Vec<Event> {
    for event in &mut events {
        if event.answer == Answer::Unknown
            && let Call::Write(sets, None) = &mut event.call
            && sets.expires == Expiry::Keep
            && sets.fields.iter().flatten().all(|value| *value == UNSEEN)
        {
            sets.fields = [None; FIELDS];
        }
    }
    events
}

/// The values that reads returned, and the expiries that answers named.
fn shown(events: &[Event]) -> (HashSet<u64>, HashSet<u64>) {
    let (mut seen, mut ends) = (HashSet::new(), HashSet::new());
    for event in events {
        match event.answer {
            Answer::Found(_, fields) => seen.extend(fields.into_iter().flatten()),
            Answer::Expired(at) => ends.extend(at),
            _ => {}
        }
    }
    (seen, ends)
}

/// For each unknown write whose value was read: the range of versions that it can have, above the first and up to the
/// second. The second is the oldest version at which its value was read. The first is the newest acknowledged write of
/// the same field up to there. Without such a write, the field may have had any value before, so there is no range.
pub(super) fn version_ranges(events: &[Event]) -> Vec<Option<(Version, Version)>> {
    // For each field: the versions that set it, the first version at which each value was read, and the number of
    // writes of each value.
    let mut set: [BTreeSet<Version>; FIELDS] = Default::default();
    let mut seen: [HashMap<u64, Version>; FIELDS] = Default::default();
    let mut writers: [HashMap<u64, usize>; FIELDS] = Default::default();
    for event in events {
        if let Call::Write(sets, _) | Call::Create(sets) = event.call {
            for (writers, value) in writers.iter_mut().zip(sets.fields) {
                *writers.entry(value.unwrap_or(UNSEEN)).or_default() += 1;
            }
        }
        match (event.call, event.answer) {
            (Call::Write(sets, _) | Call::Create(sets), Answer::Done(Some(version))) => {
                for (set, value) in set.iter_mut().zip(sets.fields) {
                    set.extend(value.map(|_| version));
                }
            }
            (_, Answer::Found(version, fields)) => {
                for (seen, value) in seen.iter_mut().zip(fields) {
                    let Some(value) = value else { continue };
                    let first = seen.entry(value).or_insert(version);
                    *first = version.min(*first);
                }
            }
            _ => {}
        }
    }
    let span = |event: &Event| {
        let (Call::Write(sets, _), Answer::Unknown) = (event.call, event.answer) else {
            return None;
        };
        let mut span: Option<(Version, Version)> = None;
        let fields = set.iter().zip(&seen).zip(&writers).zip(sets.fields);
        for (((set, seen), writers), value) in fields {
            let alone = value.filter(|value| writers.get(value) == Some(&1));
            let Some(most) = alone.and_then(|value| seen.get(&value)) else {
                continue;
            };
            let Some(above) = set.range(..=*most).next_back().copied() else {
                continue;
            };
            let (low, high) = span.unwrap_or((Version::ZERO, *most));
            span = Some((low.max(above), high.min(*most)));
        }
        span
    };
    events.iter().map(span).collect()
}

/// For each expiry that an answer names: the number of these answers, and of the writes that set it.
pub(super) fn expiry_counts(events: &[Event]) -> HashMap<u64, (usize, usize)> {
    let mut ends: HashMap<u64, (usize, usize)> = HashMap::new();
    for event in events {
        if let Answer::Expired(Some(end)) = event.answer {
            ends.entry(end).or_default().0 += 1;
        }
    }
    for event in events {
        if let Call::Write(sets, _) | Call::Create(sets) = event.call
            && let Expiry::At(end) = sets.expires
            && let Some((_, set)) = ends.get_mut(&end)
        {
            *set += 1;
        }
    }
    ends
}

/// Unknown operations of the same kind differ only in their start if no answer shows their values.
#[derive(PartialEq, Eq, Hash)]
enum Kind {
    /// The fields that it sets, whether it sets an expiry, and its condition.
    Write([bool; FIELDS], bool, Option<Version>),
    Delete(Option<Version>),
}

/// For each unknown write or deletion: the one of the same kind that started last before it.
pub(super) fn equivalent_writes(events: &[Event]) -> Vec<Option<usize>> {
    let mut newest = HashMap::new();
    let mut order: Vec<usize> = (0..events.len()).collect();
    order.sort_by_key(|at| events[*at].start);
    let mut twins = vec![None; events.len()];
    for at in order {
        if events[at].answer != Answer::Unknown {
            continue;
        }
        let kind = match events[at].call {
            Call::Write(sets, named) => {
                let shown = sets.fields.iter().flatten().any(|it| *it != UNSEEN);
                let told = !matches!(sets.expires, Expiry::Keep | Expiry::At(UNSEEN));
                if shown || told {
                    continue;
                }
                let renews = sets.expires != Expiry::Keep;
                Kind::Write(sets.fields.map(|field| field.is_some()), renews, named)
            }
            Call::Delete(named) => Kind::Delete(named),
            Call::Create(_) | Call::Read => continue,
        };
        twins[at] = newest.insert(kind, at);
    }
    twins
}

/// The newest version that an answer names. `None` if an answer about an existing session names no version, because it
/// may be newer.
pub(super) fn newest_version(events: &[Event]) -> Option<Version> {
    let mut last = None;
    for event in events {
        let version = match event.answer {
            Answer::Unknown | Answer::Absent => continue,
            Answer::Done(None) if matches!(event.call, Call::Delete(None)) => continue,
            Answer::Done(version) | Answer::Mismatch(version) => version?,
            Answer::Found(version, _) => version,
            Answer::Expired(_) => return None,
        };
        last = last.max(Some(version));
    }
    last
}
