//! A dry run of a change of tenants or plans: tells whether the meta group would refuse it.
//!
//! It uses the rules of `apply` and changes nothing. The real command may still be refused, because another change may
//! come first.

use bytes::Bytes;

use super::{MetaState, TenantCommand, tenants};
use crate::format::Format;
use crate::state::{Extent, Key, StateError, StateRead, StateWrite};

/// A state that ignores writes. That is enough for a single command, which does not read what it wrote.
struct DryRun<'a, S>(&'a S);

impl<S: StateRead> StateRead for DryRun<'_, S> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        self.0.scan_within(extent, from, limit)
    }
}

impl<S: StateRead> StateWrite for DryRun<'_, S> {
    fn put(&mut self, _: Key, _: Bytes) {}

    fn delete(&mut self, _: Key) {}

    fn format(&self) -> Format {
        Format::NEWEST
    }
}

/// Why a change of tenants or plans would be refused in this state; `None` if it would be accepted.
///
/// # Errors
/// When the state cannot be read.
pub fn refusal(
    state: &impl StateRead,
    command: &TenantCommand,
) -> Result<Option<&'static str>, StateError> {
    let mut meta = MetaState::load(state)?;
    let outcome = tenants::apply(&mut DryRun(state), &mut meta, command)?;
    Ok(outcome.err())
}
