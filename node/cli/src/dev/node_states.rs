//! The state of each node, as the supervisor sees it, and how events change it. This module starts no process, reads no
//! clock and never waits.
//!
//! The input is commands, ends of processes and readiness. The output is an [`Action`] for the supervisor, and answers
//! to commands.

use std::process::ExitStatus;

use tokio::sync::oneshot;

use super::Verb;
use super::control::{Answer, NodeCommand, Pending};

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No process.
    Down,
    /// No process yet: a wiped or added node waits for its join token.
    Joining,
    /// A process that is not ready yet.
    Starting,
    /// A process that was ready, or did not become ready in time.
    Ready,
    /// A process that was told to end.
    Ending,
}

/// What the supervisor must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Nothing.
    None,
    /// Start the node's process. A wiped or added node gets a join token first.
    Start(u16),
    /// Tell the node's process to end as a planned restart does.
    Stop(u16),
    /// End the node's process at once.
    Kill(u16),
    /// Remove the node's disk.
    Wipe(u16),
}

#[derive(Debug)]
struct NodeState {
    phase: Phase,
    /// The number of its newest process, or 0 if there never was one.
    pid: u32,
    /// Where to send the results of commands that are in progress.
    waiting: Vec<oneshot::Sender<Answer>>,
}

/// All nodes, by position.
#[derive(Debug)]
pub(super) struct NodeStates(Vec<NodeState>);

impl NodeStates {
    /// Creates so many nodes, all of them down.
    pub(super) fn new(count: usize) -> Self {
        let mut states = Self(Vec::new());
        (0..count).for_each(|_| states.add());
        states
    }

    /// Adds a node that is down, at the next position.
    pub(super) fn add(&mut self) {
        self.0.push(NodeState {
            phase: Phase::Down,
            pid: 0,
            waiting: Vec::new(),
        });
    }

    /// Handles a command. It is answered at once if it is refused, else when the node has reached the wanted state.
    pub(super) fn command(&mut self, (request, reply): Pending) -> Action {
        let node = request.node;
        let Some(slot) = self.0.get_mut(usize::from(node)) else {
            answer(
                reply,
                Err(format!("there is no node {node}: the first node is 0")),
            );
            return Action::None;
        };
        let running = matches!(slot.phase, Phase::Starting | Phase::Ready);
        let refusal = match (request.verb, slot.phase) {
            (Verb::Add | Verb::Start | Verb::Wipe, Phase::Down) => None,
            (Verb::Stop | Verb::Kill, _) if running => None,
            // A node that hangs while it stops can still be killed.
            (Verb::Kill, Phase::Ending) => None,
            (Verb::Start, _) if running => Some("is running already"),
            (Verb::Wipe, _) if running => Some("is running: stop or kill it first"),
            (_, Phase::Ending) => Some("is ending"),
            (_, Phase::Joining) => Some("is joining"),
            (_, _) => Some("is not running"),
        };
        if let Some(refusal) = refusal {
            answer(reply, Err(format!("node {node} {refusal}")));
            return Action::None;
        }
        match request.verb {
            Verb::Wipe => {
                slot.waiting.push(reply);
                Action::Wipe(node)
            }
            Verb::Add | Verb::Start => {
                slot.phase = Phase::Joining;
                slot.waiting.push(reply);
                Action::Start(node)
            }
            Verb::Stop | Verb::Kill => {
                slot.phase = Phase::Ending;
                slot.waiting.push(reply);
                if request.verb == Verb::Stop {
                    Action::Stop(node)
                } else {
                    Action::Kill(node)
                }
            }
        }
    }

    /// Whether a command would be refused only because its node still runs.
    pub(super) fn waits_for_stop(&self, request: &NodeCommand) -> bool {
        let down = matches!(request.verb, Verb::Start | Verb::Wipe);
        down && matches!(
            self.phase(request.node),
            Phase::Starting | Phase::Ready | Phase::Ending
        )
    }

    /// A process was started.
    pub(super) fn started(&mut self, node: u16, pid: u32) {
        let slot = self.slot(node);
        slot.phase = Phase::Starting;
        slot.pid = pid;
    }

    /// Notes that a node was wiped, or that wiping or starting it has failed.
    pub(super) fn stopped(&mut self, node: u16, result: Result<&str, String>) {
        let slot = self.slot(node);
        slot.phase = Phase::Down;
        slot.answer(&result.map(|what| format!("node {node} {what}")));
    }

    /// Notes that a process is ready, or was not in time. Returns `false` for a process that is not the node's newest,
    /// or that was told to end since.
    pub(super) fn ready(&mut self, node: u16, pid: u32, result: Result<(), String>) -> bool {
        let slot = self.slot(node);
        if slot.pid != pid || slot.phase != Phase::Starting {
            return false;
        }
        slot.phase = Phase::Ready;
        slot.answer(&result.map(|()| format!("node {node} is ready, process {pid}")));
        true
    }

    /// Notes the end of a process. Returns whether a command had asked for it.
    pub(super) fn ended(&mut self, node: u16, status: Option<ExitStatus>) -> bool {
        let slot = self.slot(node);
        let how = status.map_or_else(
            || "in an unknown way".to_owned(),
            |status| status.to_string(),
        );
        let wanted = slot.phase == Phase::Ending;
        let text = format!("node {node} ended ({how})");
        slot.phase = Phase::Down;
        slot.answer(&if wanted { Ok(text) } else { Err(text) });
        wanted
    }

    /// The state of a node. `Down` if there is no such node.
    pub(super) fn phase(&self, node: u16) -> Phase {
        self.0
            .get(usize::from(node))
            .map_or(Phase::Down, |slot| slot.phase)
    }

    /// The newest process number of each node, by position. It is 0 for a node that never had a process.
    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|slot| slot.pid)
    }

    /// The newest process number of a node.
    pub(super) fn pid(&self, node: u16) -> u32 {
        self.0.get(usize::from(node)).map_or(0, |slot| slot.pid)
    }

    /// Whether every node is either ready or down.
    pub(super) fn all_ready_or_down(&self) -> bool {
        self.0
            .iter()
            .all(|slot| matches!(slot.phase, Phase::Ready | Phase::Down))
    }

    /// Whether any process runs.
    pub(super) fn any_process(&self) -> bool {
        let runs = |slot: &NodeState| !matches!(slot.phase, Phase::Down | Phase::Joining);
        self.0.iter().any(runs)
    }

    fn slot(&mut self, node: u16) -> &mut NodeState {
        self.0
            .get_mut(usize::from(node))
            .expect("events come from nodes that were started")
    }
}

impl NodeState {
    fn answer(&mut self, result: &Answer) {
        for reply in self.waiting.drain(..) {
            answer(reply, result.clone());
        }
    }
}

fn answer(reply: oneshot::Sender<Answer>, result: Answer) {
    // Sending fails if the client is gone.
    drop(reply.send(result));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(slots: &mut NodeStates, verb: Verb, node: u16) -> (Action, oneshot::Receiver<Answer>) {
        let (reply, answer) = oneshot::channel();
        (slots.command((NodeCommand { verb, node }, reply)), answer)
    }

    #[test]
    fn a_killed_node_stays_down_until_it_is_started() {
        let mut slots = NodeStates::new(3);
        slots.started(1, 42);
        assert!(slots.ready(1, 42, Ok(())));
        let (action, mut killed) = ask(&mut slots, Verb::Kill, 1);
        assert_eq!(action, Action::Kill(1));
        assert!(slots.ended(1, None), "it was asked for");
        assert!(killed.try_recv().unwrap().is_ok());
        assert_eq!(slots.phase(1), Phase::Down);
        let (action, mut started) = ask(&mut slots, Verb::Start, 1);
        assert_eq!(action, Action::Start(1));
        slots.started(1, 43);
        assert!(started.try_recv().is_err(), "it is not ready yet");
        assert!(!slots.ready(1, 42, Ok(())), "an old process does not count");
        assert!(slots.ready(1, 43, Ok(())));
        assert!(started.try_recv().unwrap().unwrap().contains("43"));
    }

    #[test]
    fn commands_that_do_not_match_the_state_are_refused() {
        let mut slots = NodeStates::new(1);
        for verb in [Verb::Stop, Verb::Kill] {
            let (action, mut answer) = ask(&mut slots, verb, 0);
            assert_eq!(action, Action::None);
            assert_eq!(
                answer.try_recv().unwrap().unwrap_err(),
                "node 0 is not running"
            );
        }
        slots.started(0, 1);
        for verb in [Verb::Start, Verb::Wipe] {
            let (action, mut answer) = ask(&mut slots, verb, 0);
            assert_eq!(action, Action::None);
            assert!(answer.try_recv().unwrap().unwrap_err().contains("running"));
        }
        assert!(
            ask(&mut slots, Verb::Stop, 7)
                .1
                .try_recv()
                .unwrap()
                .is_err()
        );
    }

    #[test]
    fn a_node_that_dies_while_it_starts_is_reported() {
        let mut slots = NodeStates::new(1);
        let (_, mut answer) = ask(&mut slots, Verb::Start, 0);
        slots.started(0, 9);
        assert!(!slots.ended(0, None));
        assert!(answer.try_recv().unwrap().is_err());
    }
}
