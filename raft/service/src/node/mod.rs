//! This node: its replicas, and when and where work runs on it.
//!
//! | module | what |
//! |---|---|
//! | `local_node.rs` | `LocalNode` has settings, keys, clock and own replicas |
//! | `view.rs` | a group's state |
//! | `background.rs`, `permits.rs` | when work runs |
//! | `worker_threads.rs` | threads for large work |

pub(crate) mod background;
pub(crate) mod custody;
pub(crate) mod local_node;
pub(crate) mod permits;
pub(crate) mod view;
pub(crate) mod worker_threads;
