//! Asks every address of every seed to admit this node, in rounds, until one does or the cluster refuses.
//!
//! The first round gives each address little time, so that dead seeds do not hold up the join. Names are resolved anew
//! in each round, because they may appear while a cluster starts.

use std::net::SocketAddr;
use std::time::Duration;

use environment::exit::{Exit, Problem, chain};
use raft::host::{ClusterChangeError, REPLACEMENT_REFUSED};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

/// No round begins later than this after the first one.
const JOIN_TIMEOUT: Duration = Duration::from_mins(1);
/// How long an address has to answer in the first round, and in later ones.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the name of a seed has to resolve.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Why the seeds of one round did not admit the node.
#[derive(Default)]
struct Failures {
    /// The first refusal that another round would not change.
    refusal: Option<ClusterChangeError>,
    /// The last failure that may be over in the next round.
    transient: Option<String>,
}

impl Failures {
    fn note(&mut self, seed: &str, error: ClusterChangeError) {
        // A seed sends its own failures as refusals, with their text as the reason.
        let is = |other: ClusterChangeError| matches!(&error, ClusterChangeError::Refused(reason) if *reason == other.to_string());
        if is(ClusterChangeError::NoAuthority) {
            tracing::warn!(seed, "this seed cannot admit nodes: it has no ca.key");
        } else if is(ClusterChangeError::NoAnswer) {
            self.note_transient(seed, "its cluster has no leader");
        } else if matches!(error, ClusterChangeError::Refused(_)) {
            // The round goes on: nodes of version 0.1.0 may not know the token.
            self.refusal.get_or_insert(error);
        } else {
            self.note_transient(seed, &chain(&error));
        }
    }

    fn note_transient(&mut self, seed: &str, reason: &str) {
        tracing::warn!(seed, reason, "cannot join through this node");
        self.transient = Some(format!("{seed}: {reason}"));
    }
}

/// Calls `ask` with the addresses of the seeds until it succeeds.
///
/// # Errors
/// The cluster refuses the node, no seed has the authority's key, or none has admitted the node in time.
pub(super) async fn ask_all<T, Answer>(
    seeds: &[String],
    ask: impl Fn(SocketAddr) -> Answer,
) -> Result<T, Problem>
where
    Answer: Future<Output = Result<T, ClusterChangeError>>,
{
    let began = Instant::now();
    let mut limit = FIRST_ANSWER_TIMEOUT;
    loop {
        let mut failures = Failures::default();
        for seed in seeds {
            let addresses = resolve(seed).await;
            if addresses.is_empty() {
                failures.note_transient(seed, "the name does not resolve");
            }
            for address in addresses {
                match timeout(limit, ask(address)).await {
                    Ok(Ok(admitted)) => return Ok(admitted),
                    // A seed of 0.9.0 or before would remove the old node without these checks.
                    Ok(Err(ClusterChangeError::Refused(reason)))
                        if reason.starts_with(REPLACEMENT_REFUSED) =>
                    {
                        return Err(refused(ClusterChangeError::Refused(reason)));
                    }
                    Ok(Err(error)) => failures.note(seed, error),
                    Err(_late) => failures.note_transient(seed, "it does not answer"),
                }
            }
        }
        if let Some(refusal) = failures.refusal {
            return Err(refused(refusal));
        }
        let Some(last) = failures.transient else {
            let text = "no node in cluster.join.seeds has the authority's key, ca.key";
            let hint = "name a node whose certificate was issued with --may-admit";
            return Err(Problem::new(Exit::Config, text).hint(hint));
        };
        if began.elapsed() >= JOIN_TIMEOUT {
            let text = "no node in cluster.join.seeds admits this node";
            return Err(Problem::new(Exit::Unavailable, text).because(last));
        }
        limit = ANSWER_TIMEOUT;
        sleep(ROUND_INTERVAL).await;
    }
}

fn refused(refusal: ClusterChangeError) -> Problem {
    let text = "the cluster refuses to let this node join";
    let hint = "a token admits a limited number of nodes, for a limited time: make another one with `pspd node join-token`";
    let is_of_token = refusal.to_string().contains("token");
    let problem = Problem::new(Exit::Config, text).because(refusal);
    if is_of_token {
        problem.hint(hint)
    } else {
        problem
    }
}

/// The addresses of a seed. Empty if its name does not resolve in time.
async fn resolve(seed: &str) -> Vec<SocketAddr> {
    let found = timeout(RESOLVE_TIMEOUT, lookup_host(seed)).await;
    found.into_iter().flatten().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ports of simulated seeds. Nothing is sent to them.
    const HANGS: u16 = 1;
    const LACKS_KEY: u16 = 2;
    const ADMITS: u16 = 3;
    const REFUSES: u16 = 4;
    /// Has no leader for the first 20 seconds.
    const STARTS: u16 = 5;
    const KEEPS_OLD_NODE: u16 = 6;
    const SAYS_REPLACE: u16 = 7;

    /// Joins through these seeds. Returns the outcome and the seconds that it took.
    async fn join(ports: &[u16]) -> (Result<u16, Exit>, u64) {
        let began = Instant::now();
        let refused = |reason: String| Err(ClusterChangeError::Refused(reason));
        let ask = |address: SocketAddr| async move {
            match address.port() {
                HANGS => std::future::pending().await,
                LACKS_KEY => refused(ClusterChangeError::NoAuthority.to_string()),
                REFUSES => refused("the join token has expired".to_owned()),
                KEEPS_OLD_NODE => refused(format!("{REPLACEMENT_REFUSED}node 3 still answers")),
                SAYS_REPLACE => refused("the token is unknown: replace it".to_owned()),
                STARTS if began.elapsed().as_secs() < 20 => {
                    refused(ClusterChangeError::NoAnswer.to_string())
                }
                port => Ok(port),
            }
        };
        let seeds: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let outcome = ask_all(&seeds, ask).await.map_err(|problem| problem.exit());
        (outcome, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn seeds_that_hang_or_lack_the_key_are_passed_over() {
        assert_eq!(join(&[HANGS, LACKS_KEY, ADMITS]).await, (Ok(ADMITS), 2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_replacement_is_not_tried_at_the_next_seed() {
        assert_eq!(join(&[REFUSES, ADMITS]).await.0, Ok(ADMITS));
        assert_eq!(join(&[KEEPS_OLD_NODE, ADMITS]).await.0, Err(Exit::Config));
    }

    #[tokio::test(start_paused = true)]
    async fn the_wording_of_another_refusal_does_not_end_the_round() {
        assert_eq!(join(&[SAYS_REPLACE, ADMITS]).await.0, Ok(ADMITS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_still_starts_is_waited_for() {
        assert_eq!(join(&[LACKS_KEY, STARTS]).await, (Ok(STARTS), 20));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_ends_the_join_at_once_and_silence_after_a_minute() {
        assert_eq!(join(&[REFUSES, HANGS]).await, (Err(Exit::Config), 2));
        assert_eq!(join(&[LACKS_KEY]).await, (Err(Exit::Config), 0));
        let silent = join(&[LACKS_KEY, HANGS]).await;
        assert_eq!(silent, (Err(Exit::Unavailable), 66));
    }
}
