//! What a write by name needs of its session's name. The session's leader checks it (`shard_writer/name_check.rs`).

use bincode::{Decode, Encode};
use document::{PreparedDocument, Sections};
use interface::NameState;
use model::id::Version;
use model::name::SessionName;
use model::shard::NameBinding;
use model::tagged::Added;
use model::time::UnixMillis;

/// What a write needs of its session's name, and what it does with it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct NameCheck {
    pub(crate) action: NameAction,
    /// As in [`NameBinding`].
    pub(crate) epoch: u32,
    /// As in [`NameBinding`], if another save may replace the claim. Since format 15.
    pub(crate) losses: Added<Option<u32>>,
    /// As in [`NameBinding`].
    pub(crate) open_until: UnixMillis,
}

/// What a write does with a name.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum NameAction {
    /// Changes the session, which must have the name.
    Use(SessionName),
    /// The same. While the binding is open, it also creates the session.
    Save(SessionName),
    /// Gives the name to an existing session, while the binding is open.
    Give(SessionName),
    /// Takes the name from the session.
    Remove(SessionName),
    /// Changes nothing. The write is refused with the session's [`NameState`], unless it is a repeated one.
    Inspect,
    /// As `Give`, for a session that has lost its name by the choice in a conflict. Since format 15.
    GiveBack(SessionName),
}

impl NameCheck {
    pub(crate) const fn new(action: NameAction, binding: &NameBinding) -> Self {
        Self {
            action,
            epoch: binding.epoch,
            losses: Added(None),
            open_until: binding.open_until,
        }
    }

    /// Whether the write creates its session if that does not exist.
    pub(crate) const fn may_create(&self) -> bool {
        matches!(self.action, NameAction::Save(_))
    }

    /// Whether a client has addressed the session by its name.
    pub(crate) const fn is_by_name(&self) -> bool {
        matches!(self.action, NameAction::Use(_) | NameAction::Save(_))
    }

    /// The name by which a client has addressed the session.
    pub(crate) const fn addressed_name(&self) -> Option<&SessionName> {
        match &self.action {
            NameAction::Use(name) | NameAction::Save(name) => Some(name),
            _ => None,
        }
    }

    /// Whether the write changes a name without a client's request for that.
    pub(crate) const fn is_by_system(&self) -> bool {
        matches!(self.action, NameAction::Remove(_) | NameAction::GiveBack(_))
    }

    /// Whether the write changes nothing, whatever the session's state is.
    pub(crate) const fn only_inspects(&self) -> bool {
        matches!(self.action, NameAction::Inspect)
    }

    /// Whether the write may build on a version with these sections, without a look at the applied state.
    pub(crate) fn permits_pipelining(&self, version: Version, sections: &Sections) -> bool {
        let (NameAction::Use(name) | NameAction::Save(name)) = &self.action else {
            return false;
        };
        version.epoch == self.epoch && sections.summary().unique_name.as_ref() == Some(name)
    }

    /// Gives a changed document the name that the session has after the write.
    pub(crate) fn set_name(&self, document: &mut PreparedDocument) {
        match &self.action {
            NameAction::Save(name) | NameAction::Give(name) | NameAction::GiveBack(name) => {
                document.set_unique_name(Some(name.clone()));
            }
            NameAction::Remove(_) => document.set_unique_name(None),
            NameAction::Use(_) | NameAction::Inspect => {}
        }
    }

    /// Whether the write may be carried out. `exists`: the session lives here.
    pub(crate) fn permits(&self, state: &NameState, exists: bool) -> bool {
        match (&self.action, state) {
            (NameAction::Save(_), NameState::Pending) => !exists,
            (NameAction::Give(_) | NameAction::GiveBack(_), NameState::Pending) => exists,
            (
                NameAction::Use(wanted) | NameAction::Save(wanted) | NameAction::Remove(wanted),
                NameState::Named(name, epoch),
            ) => name == wanted && *epoch == self.epoch,
            _ => false,
        }
    }
}
