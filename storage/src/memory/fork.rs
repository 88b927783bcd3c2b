//! Makes a group in memory from another one.

use std::sync::Arc;

use super::dump::{Contents, load};
use super::{Group, MemoryGroupStorage};
use crate::error::TabletError;
use crate::state::Fork;

impl MemoryGroupStorage {
    pub(super) fn make_fork(&self, fork: &Fork) -> Result<bool, TabletError> {
        let mut groups = self.disk.0.groups.lock();
        if groups.contains_key(&fork.group) {
            return Ok(false);
        }
        // What a process writes after its crash is lost.
        if !groups
            .get(&self.group.number)
            .is_some_and(|group| Arc::ptr_eq(group, &self.group))
        {
            return Err(TabletError::Removed);
        }
        self.disk.room_for("a fork")?;
        let (_, dump) = self.group.tablet.read().dump();
        let mut values = load(&dump, self.group.number)?.values;
        values.retain(|key, _| (fork.keeps_kind)(key));
        for (key, value) in &fork.changes {
            match value {
                Some(value) => values.insert(*key, value.clone()),
                None => values.remove(key),
            };
        }
        let contents = Contents {
            values,
            applied: Some(fork.applied.clone()),
        };
        groups.insert(
            fork.group,
            Arc::new(Group::new(fork.group, self.disk.0.common.clone(), contents)),
        );
        Ok(true)
    }
}
