//! The first state of a split's child, and the children that wait to be opened.

use model::id::GroupId;
use model::shard::split::{Child, is_inherited};
use parking_lot::Mutex;
use storage::state::{Fork, Txn};
use tokio::sync::Notify;

use crate::message;
use crate::types::{LogId, StoredMembership, log_id};

/// The entry at which a child's first state is. No log has it, so a replica without that state gets a snapshot.
pub(crate) const BIRTH: LogId = log_id(0, 0, 1);

/// The first state of a child. It has the members that its parent has after the changes of `txn`.
pub(crate) fn first_state(
    group: GroupId,
    txn: &Txn,
    child: Child,
    parent: &StoredMembership,
) -> Fork {
    let membership = StoredMembership::new(Some(BIRTH), parent.membership().clone());
    let applied = message::encode_applied_position(Some(&BIRTH), &membership);
    Fork::new(group.to_raw(), txn, is_inherited, child.rows, applied)
}

/// The splits that this node's replicas have applied, each as parent and child.
#[derive(Debug, Default)]
pub(crate) struct Forks {
    waiting: Mutex<Vec<(GroupId, GroupId)>>,
    added: Notify,
}

impl Forks {
    pub(crate) fn add(&self, parent: GroupId, children: Vec<GroupId>) {
        self.waiting
            .lock()
            .extend(children.into_iter().map(|child| (parent, child)));
        self.added.notify_one();
    }

    /// Waits for splits, and takes them. For one task.
    pub(crate) async fn next(&self) -> Vec<(GroupId, GroupId)> {
        self.added.notified().await;
        std::mem::take(&mut self.waiting.lock())
    }
}
