//! The styles `records`, `outages`, `growth` and `upgrade`: users in each region work with tenants' own records. They save and
//! load by name, make and revoke API keys, and write audit records, while a month ends.
//!
//! | file | content |
//! |---|---|
//! | `users.rs` | the users' requests |
//! | `names.rs` | the history of a name, and its rules |
//! | `scripts.rs` | what happens to the cluster in each style |
//! | `failures.rs` | the style `failures`, which has agents of its own |
//! | `books.rs` | compares keys, audit logs and bills with what the users did |

mod books;
mod failures;
mod names;
mod scripts;
mod users;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use interface::Failure;
use model::id::{NodeId, TenantId};
use model::meta::TenantChange;
use model::tenant::service::Tenancy as _;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::invariants::Violation;
use crate::sim::lab::{Endpoint, Lab};
use crate::sim::plan::{Style, rng};
use crate::sim::world::World;
use books::{Book, PRICE};
use users::User;

/// Time limit for an operator's request, with its repetitions.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(60);

const CAP_REACHED: &str = "bill reached its cap";
const KEY_REVOKED: &str = "API key revoked";
const RECORDS_MOVED: &str = "records moved to another group";
/// What must have happened in a campaign of the style `records`, by the names under which it is counted.
pub(in crate::sim) const REQUIRED_EVENTS: [&str; 3] = [CAP_REACHED, KEY_REVOKED, RECORDS_MOVED];

/// A tenant, and what its users have done.
struct Account {
    tenant: TenantId,
    /// The sessions that its spending cap permits in a month.
    cap: Option<u8>,
    book: Mutex<Book>,
}

/// What the users and the script of a run share.
struct Run {
    lab: Arc<Lab>,
    /// A tenant without a cap, and one with a cap.
    accounts: [Account; 2],
    /// Requests that begin before this time may fail.
    excused_until: Mutex<Duration>,
    /// The first violation. The run continues, so that its trace shows how long requests fail.
    violation: Mutex<Option<Violation>>,
}

impl Run {
    fn violate(&self, rule: &'static str, text: String) {
        self.lab
            .trace
            .record_text("failed", format!("{rule}: {text}"));
        self.violation
            .lock()
            .get_or_insert(Violation::new(rule, text));
    }

    /// Lets the requests fail that are under way, or begin within this time.
    fn excuse(&self, time: Duration) {
        *self.excused_until.lock() = self.lab.trace.now().saturating_add(time);
    }
}

/// The nodes to which a load balancer would send requests.
fn ready_endpoints(lab: &Lab) -> Vec<(NodeId, Endpoint)> {
    let mut endpoints = lab.all_endpoints();
    endpoints.retain(|(_, Endpoint { service, host, .. })| {
        service.unready().is_none()
            && host.fatal().borrow().is_none()
            && service.tenancy().copy_age().is_some()
            && !(host.is_being_created() || host.is_catching_up() || host.is_isolated())
    });
    endpoints
}

impl World {
    /// Repeats an operator's request through random nodes until it succeeds.
    async fn operate<T, E: std::fmt::Display>(
        &mut self,
        what: &str,
        request: impl AsyncFn(&Endpoint) -> Result<T, E>,
    ) -> Result<T, Violation> {
        let (began, mut problem) = (Instant::now(), "no node runs".to_owned());
        while began.elapsed() < OPERATOR_TIMEOUT {
            if let Some((_, endpoint)) = self.lab.any_endpoint(&mut self.dice) {
                let mut asked = pin!(endpoint.dead.run_until_cancelled(request(&endpoint)));
                // The request may wait for a node whose start is due.
                let end = loop {
                    match timeout(super::CHECK_INTERVAL, &mut asked).await {
                        Ok(end) => break end,
                        Err(_waiting) => self.pass(Duration::from_millis(1)).await?,
                    }
                };
                let Some(end) = end else { continue };
                match end {
                    Ok(answer) => {
                        self.trace_fault(format!("operator: {what}"));
                        return Ok(answer);
                    }
                    Err(error) => problem = error.to_string(),
                }
            }
            self.pass(super::CHECK_INTERVAL).await?;
        }
        Err(Violation::new(
            "an operator's request succeeds",
            format!("{what}: {problem}"),
        ))
    }

    async fn change_tenant(
        &mut self,
        tenant: TenantId,
        change: TenantChange,
    ) -> Result<(), Violation> {
        let request = async |at: &Endpoint| {
            at.service
                .tenancy()
                .change_tenant(tenant, change.clone())
                .await
        };
        self.operate(&format!("{tenant:?} gets {change:?}"), request)
            .await
            .map(drop)
    }

    async fn open_account(&mut self, name: &str, cap: Option<u8>) -> Result<Account, Violation> {
        let make = async |at: &Endpoint| -> Result<_, Failure> {
            let tenancy = at.service.tenancy();
            match tenancy.tenant_named(name).await? {
                Some(tenant) => Ok(tenant),
                None => {
                    tenancy
                        .make_tenant(name.into(), name.into(), "payg".into(), Vec::new())
                        .await
                }
            }
        };
        let tenant = self.operate("a tenant is made", make).await?.id;
        if let Some(cap) = cap {
            self.change_tenant(
                tenant,
                TenantChange::SpendingCap(Some(i64::from(cap) * PRICE)),
            )
            .await?;
            self.change_tenant(tenant, TenantChange::CapRefusesUse(true))
                .await?;
        }
        Ok(Account {
            tenant,
            cap,
            book: Mutex::default(),
        })
    }
}

/// Runs a plan of one of these styles. All groups already have leaders.
pub(in crate::sim) async fn play(lab: &Arc<Lab>, world: &mut World) -> Result<(), Violation> {
    let cap = world.dice.random_range(4..=30);
    let run = Arc::new(Run {
        lab: Arc::clone(lab),
        accounts: [
            world.open_account("open", None).await?,
            world.open_account("capped", Some(cap)).await?,
        ],
        excused_until: Mutex::default(),
        violation: Mutex::default(),
    });
    let played = if lab.plan.style == Style::Failures {
        Box::pin(failures::play(&run, world)).await
    } else {
        Box::pin(play_with_users(&run, world)).await
    };
    if let Err(violation) = played {
        run.violate(violation.id, violation.text);
    }
    run.violation.lock().take().map_or(Ok(()), Err)
}

async fn play_with_users(run: &Arc<Run>, world: &mut World) -> Result<(), Violation> {
    let plan = &run.lab.plan;
    scripts::prepare(run, world).await?;
    let (stop, mut users) = (CancellationToken::new(), JoinSet::new());
    let user = |number, region| User {
        run: Arc::clone(run),
        region,
        dice: rng(plan.seed, 100 + number),
    };
    for (number, region) in (0..plan.clients).zip(plan.all_regions().into_iter().cycle()) {
        users.spawn(user(number, region).work(stop.clone()));
    }
    world
        .pass(Duration::from_millis(super::CALM_MILLIS))
        .await?;
    match plan.style {
        Style::Outages => scripts::outages(run, world).await?,
        Style::Upgrade => scripts::upgrade(run, world).await?,
        Style::Growth => scripts::growth(run, world).await?,
        _ => scripts::random_faults(run, world).await?,
    }
    stop.cancel();
    world.until_users_end(&mut users).await?;
    world.until_copies_catch_up().await?;
    run.excuse(Duration::ZERO);
    for region in plan.all_regions() {
        users.spawn(user(50 + u64::from(region.get()), region).use_all_names());
    }
    world.until_users_end(&mut users).await?;
    for account in &run.accounts {
        books::check(&run.lab, account).await?;
    }
    world.count_losses();
    world.until_records_settle().await?;
    world.check_single_home()
}
