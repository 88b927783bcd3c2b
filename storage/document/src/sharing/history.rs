//! The earlier states of a site. They stay encoded, because a plain write only adds one and drops one.

use primitives::id::Version;

use super::varint::{Input, push_bytes, push_number, push_version, push_word};

/// Room for one more state, in bytes. Most take 12 to 16.
const STATE_BYTES: usize = 24;

/// What the document had of a site from one version on.
#[derive(Clone, Copy)]
pub(super) struct State {
    pub(super) since: Version,
    /// `None`: the site was absent.
    pub(super) content: Option<u64>,
    pub(super) saved_generation: u64,
}

impl State {
    fn read(input: &mut Input<'_>) -> Option<Self> {
        Some(Self {
            since: input.version()?,
            content: input.word()?,
            saved_generation: input.number()?,
        })
    }
}

/// Consecutive states, oldest first.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct History {
    count: usize,
    bytes: Vec<u8>,
}

impl History {
    pub(super) const fn count(&self) -> usize {
        self.count
    }

    pub(super) const fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn push(&mut self, state: State) {
        push_version(&mut self.bytes, state.since);
        push_word(&mut self.bytes, state.content);
        push_number(&mut self.bytes, state.saved_generation);
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn keep_last(&mut self, count: usize) {
        if self.count <= count {
            return;
        }
        let mut input = Input(&self.bytes);
        while self.count > count && State::read(&mut input).is_some() {
            self.count = self.count.saturating_sub(1);
        }
        let dropped = self.bytes.len().saturating_sub(input.0.len());
        self.bytes.drain(..dropped);
    }

    /// The last state that began at or before this version, unless it is forgotten.
    pub(super) fn at(&self, version: Version) -> Option<State> {
        let mut input = Input(&self.bytes);
        let states = std::iter::from_fn(|| State::read(&mut input));
        states.take_while(|state| state.since <= version).last()
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        push_number(out, self.count as u64);
        push_bytes(out, &self.bytes);
    }

    pub(super) fn read(input: &mut Input<'_>) -> Option<Self> {
        let (count, stored) = (input.count()?, input.bytes()?);
        let mut bytes = Vec::with_capacity(stored.len().saturating_add(STATE_BYTES));
        bytes.extend_from_slice(stored);
        (count <= stored.len()).then_some(Self { count, bytes })
    }
}
