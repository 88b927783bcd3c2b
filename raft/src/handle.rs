//! openraft's handle of a replica. It names the state machine, which uses `types.rs`, so it cannot be there.

use crate::state_machine::StateMachine;
use crate::types::TypeConfig;

/// openraft's handle of one running replica.
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
