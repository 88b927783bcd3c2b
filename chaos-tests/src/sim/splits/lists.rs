//! Sessions that never change, and a client that lists them page by page while shards split.
//!
//! The other clients share only a few sessions, so these also give each split rows to count and to prune. Each page must
//! have the exact total, and each list each session once, whichever node answers and however old the cursor is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use interface::{ListRequest, NoPermit, Sessions as _, WriteRequest};
use model::id::{RequestId, SessionId, SessionKey, TenantId};
use model::time::Clock as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::invariants::Violation;
use crate::sim::clients::{new_session_id, op};
use crate::sim::lab::{Lab, region};
use crate::sim::plan::{Style, rng};
use crate::sim::record::{Change, Content};

/// The name of the count of lists during which a split was published.
pub const LIST_ACROSS_SPLIT: &str = "list went across a split";

const RULE: &str = "a list has each session once";
/// The owner of the sessions. Its bill is not checked.
const TENANT: TenantId = TenantId(3);
const SESSIONS: usize = 40;
/// In the style `splits`, each half of the first split has more sessions to drop than one entry takes.
const SESSIONS_OF_THE_SCRIPT: usize = 160;
const PAGE_SESSIONS: usize = 12;
const PAGE_INTERVAL: Duration = Duration::from_millis(100);
/// Time limit for a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Upper bound of tries to create a session. No fault is present yet.
const MAX_TRIES: usize = 20;

/// The client that lists. It does nothing in a run without splits.
pub(in crate::sim) struct Lister(JoinSet<Violation>);

impl Lister {
    /// Creates the sessions, and begins to list them.
    pub(in crate::sim) async fn start(lab: &Arc<Lab>) -> Result<Self, Violation> {
        let mut task = JoinSet::new();
        if lab.plan.splits {
            let count = if lab.plan.style == Style::Splits {
                SESSIONS_OF_THE_SCRIPT
            } else {
                SESSIONS
            };
            let (mut dice, mut sessions) = (rng(lab.plan.seed, 50), BTreeSet::new());
            for number in 0..count {
                sessions.insert(create(lab, number, &mut dice).await?);
            }
            let lab = Arc::clone(lab);
            task.spawn(async move {
                loop {
                    if let Err(text) = list(&lab, &sessions, &mut dice).await {
                        lab.trace.record_text("failed", format!("{RULE}: {text}"));
                        return Violation::new(RULE, text);
                    }
                }
            });
        }
        Ok(Self(task))
    }

    /// Ends the lists. Returns the first violation that one of them has shown.
    pub(in crate::sim) async fn finish(mut self) -> Result<(), Violation> {
        self.0.abort_all();
        self.0
            .join_next()
            .await
            .and_then(Result::ok)
            .map_or(Ok(()), Err)
    }
}

async fn create(lab: &Lab, number: usize, dice: &mut StdRng) -> Result<SessionId, Violation> {
    let (session, id) = (new_session_id(dice), RequestId(dice.random()));
    let change = Change::Create(Content {
        name: format!("listed {number}"),
        tag: String::new(),
        expires: None,
    });
    let mut problem = "no node runs".to_owned();
    for _ in 0..MAX_TRIES {
        if let Some((_, endpoint)) = lab.any_endpoint(dice) {
            let not_after = endpoint.clock.now().plus(REQUEST_TIMEOUT);
            let request =
                WriteRequest::new(SessionKey::new(TENANT, session), id, not_after, op(&change));
            match endpoint.service.write(request, &NoPermit).await {
                Ok(_) => return Ok(session),
                Err(failure) => problem = failure.to_string(),
            }
        }
        sleep(PAGE_INTERVAL).await;
    }
    Err(Violation::new(
        "the cluster starts",
        format!("no session can be created: {problem}"),
    ))
}

/// Reads one list, each page through a random node. A page that fails is asked for again.
async fn list(lab: &Lab, sessions: &BTreeSet<SessionId>, dice: &mut StdRng) -> Result<(), String> {
    let (mut request, mut listed) = (
        ListRequest::new(TENANT, PAGE_SESSIONS, REQUEST_TIMEOUT),
        BTreeSet::new(),
    );
    let shards = lab.table(region()).shards();
    loop {
        sleep(PAGE_INTERVAL).await;
        let Some((node, endpoint)) = lab.any_endpoint(dice) else {
            continue;
        };
        let page = endpoint.service.list(request.clone(), &NoPermit);
        let Some(Ok(page)) = endpoint.dead.run_until_cancelled(page).await else {
            continue;
        };
        if usize::try_from(page.total) != Ok(sessions.len()) {
            return Err(format!(
                "{node} counts {} sessions of {}",
                page.total,
                sessions.len()
            ));
        }
        if let Some(twice) = page
            .sessions
            .iter()
            .find(|entry| !listed.insert(entry.session))
        {
            return Err(format!("{node} lists {} again", twice.session));
        }
        request.after = page.next;
        if request.after.is_none() {
            break;
        }
    }
    if let Some(session) = sessions.symmetric_difference(&listed).next() {
        return Err(format!(
            "a list of {} sessions is wrong about {session}",
            listed.len()
        ));
    }
    if lab.table(region()).shards() > shards {
        lab.coverage.count(LIST_ACROSS_SPLIT);
    }
    Ok(())
}
