//! What `pspd cluster status` and `pspd region add` say about the copies of tenants.
//!
//! Reading tenants takes the operator's key. Neither command fails without it, or if the tenants cannot be read.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{CLUSTER, Http, get, storage_nodes, typed};
use environment::console;
use environment::exit::Problem;
use model::status::ClusterStatus;
use model::tenant::replication::FAILOVER_REGIONS;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::account::all_tenants;
use super::table::Table;
use super::tenancy::PLANS;
use super::{Context, output};

/// How long the status waits for the tenants. It must stay useful during an outage.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Most tenants in the table of the status. Its JSON lists all.
const MAX_ROWS: usize = 20;

/// Settings for copies as texts, because a later server may know more values.
#[derive(Default, Deserialize)]
struct Copies {
    mode: String,
    failover: String,
}

impl Copies {
    fn exist(&self) -> bool {
        !matches!(self.mode.as_str(), "" | "none")
    }

    fn fail_over(&self) -> bool {
        self.exist() && self.failover == "automatic"
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Plan {
    availability_ppm: Option<u32>,
    #[serde(default)]
    copies: Copies,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Tenant {
    name: String,
    plan: Option<String>,
    erased: Option<String>,
    regions: Option<Vec<String>>,
    #[serde(default)]
    copies: Copies,
    #[serde(default)]
    copies_follow_plan: bool,
}

/// A tenant with an SLA that would be unavailable while one region is lost.
#[derive(Serialize)]
pub(super) struct UnbackedSla {
    tenant: String,
    reason: &'static str,
    command: String,
}

/// The plans of a cluster, and its tenants that are not erased.
#[derive(Deserialize)]
struct Survey {
    plans: BTreeMap<String, Plan>,
    #[serde(default)]
    tenants: Vec<Tenant>,
}

impl Survey {
    async fn read(context: &Context, servers: &Http) -> Result<Self, Problem> {
        let operator = context.operator()?;
        // An edge does not get the operator's key.
        let operator =
            operator.with_servers(storage_nodes(servers.clone()).await.servers().to_vec());
        let mut survey: Self = typed(&get(&operator, PLANS).await?)?;
        survey.tenants = all_tenants(&operator).await?;
        survey.tenants.retain(|tenant| tenant.erased.is_none());
        Ok(survey)
    }

    fn plan_of(&self, tenant: &Tenant) -> Option<&Plan> {
        self.plans.get(tenant.plan.as_ref()?)
    }

    /// The next step that backs a tenant's SLA in a cluster of these regions, if one is needed.
    fn unbacked(&self, tenant: &Tenant, regions: &[&str]) -> Option<UnbackedSla> {
        let plan = self
            .plan_of(tenant)
            .filter(|plan| plan.availability_ppm > Some(0))?;
        let set = |options: &str| format!("pspd tenant set {} {options}", tenant.name);
        let (mut allowed, others): (Vec<&str>, Vec<&str>) =
            regions.iter().copied().partition(|region| {
                tenant
                    .regions
                    .as_ref()
                    .is_none_or(|pin| pin.iter().any(|name| name.as_str() == *region))
            });
        let lack = if tenant.copies.exist() {
            "manual failover"
        } else {
            "no copies"
        };
        let (reason, command) = if regions.len() < FAILOVER_REGIONS {
            (
                "fewer than three regions",
                "pspd region add NAME".to_owned(),
            )
        } else if allowed.len() < FAILOVER_REGIONS {
            allowed.extend(others);
            allowed.truncate(FAILOVER_REGIONS);
            (
                "pinned to fewer than three regions (ask the tenant first)",
                set(&format!("--regions {}", allowed.join(","))),
            )
        } else if tenant.copies.fail_over() {
            return None;
        } else if !plan.copies.fail_over() {
            (lack, set("--copies geo-sync --failover automatic"))
        } else if tenant.copies_follow_plan {
            (
                "its copies wait for a lost region",
                "pspd region status".to_owned(),
            )
        } else {
            (lack, set("--copies plan"))
        };
        Some(UnbackedSla {
            tenant: tenant.name.clone(),
            reason,
            command,
        })
    }

    /// What a new region receives, if the cluster then has so many.
    fn copied(&self, regions: usize) -> Copied {
        let mut copied = Copied::default();
        for tenant in self
            .tenants
            .iter()
            .filter(|tenant| tenant.regions.is_none())
        {
            let by_plan = regions >= FAILOVER_REGIONS
                && tenant.copies_follow_plan
                && self.plan_of(tenant).is_some_and(|plan| plan.copies.exist());
            if by_plan || tenant.copies.exist() {
                copied.sessions.push(tenant.name.clone());
            }
            if by_plan && !tenant.copies.exist() {
                copied.beginning.push(tenant.name.clone());
            }
            copied.records.push(tenant.name.clone());
        }
        copied
    }
}

/// The tenants whose SLA is not backed. `None` if the tenants cannot be read.
pub(super) async fn unbacked_slas(
    context: &Context,
    servers: &Http,
    whole: &ClusterStatus,
) -> Option<Vec<UnbackedSla>> {
    let regions = whole.regions.iter();
    let regions =
        regions.filter(|region| !matches!(region.standing.as_str(), "founding" | "joining"));
    let regions: Vec<&str> = regions.map(|region| region.name.as_str()).collect();
    let end = Instant::now() + STATUS_TIMEOUT;
    let end = context.deadline().map_or(end, |deadline| deadline.min(end));
    let why = match timeout_at(end, Survey::read(context, servers)).await {
        Ok(Ok(survey)) => {
            let tenants = survey.tenants.iter();
            return Some(
                tenants
                    .filter_map(|tenant| survey.unbacked(tenant, &regions))
                    .collect(),
            );
        }
        Ok(Err(problem)) => problem.to_string(),
        Err(_late) => "the tenants were not listed in time".to_owned(),
    };
    // With fewer regions, no setting of a tenant would help.
    if regions.len() >= FAILOVER_REGIONS {
        console::note(&format!("the tenants' SLAs were not checked: {why}"));
    }
    None
}

/// The end of the status. Empty if all SLAs are backed.
pub(super) fn unbacked_text(unbacked: &[UnbackedSla]) -> String {
    if unbacked.is_empty() {
        return String::new();
    }
    let mut table = Table::new(["TENANT", "REASON", "COMMAND"]);
    for sla in unbacked.iter().take(MAX_ROWS) {
        table.row([
            sla.tenant.clone(),
            sla.reason.to_owned(),
            sla.command.clone(),
        ]);
    }
    let more = match unbacked.len().saturating_sub(MAX_ROWS) {
        0 => String::new(),
        more => format!("and {more} more, which `-o json` lists\n"),
    };
    format!(
        "\nSLAs that are not backed against the loss of a region:\n{}{more}",
        table.text()
    )
}

/// The tenants of which a new region receives data.
#[derive(Default)]
struct Copied {
    sessions: Vec<String>,
    /// Those that get their first copies, which the older regions receive too.
    beginning: Vec<String>,
    records: Vec<String>,
}

impl Copied {
    async fn read(context: &Context, servers: &Http, new: &str) -> Result<Self, Problem> {
        let cluster: ClusterStatus = typed(&get(servers, CLUSTER).await?)?;
        let others = cluster
            .regions
            .iter()
            .filter(|region| region.name != new)
            .count();
        Ok(Survey::read(context, servers).await?.copied(others + 1))
    }

    fn lines(&self, region: &str) -> Vec<String> {
        let names = |tenants: &[String]| {
            if tenants.is_empty() {
                "no tenant".to_owned()
            } else {
                tenants.join(", ")
            }
        };
        let mut lines = vec![
            format!(
                "{region} will store copies of the sessions of: {}",
                names(&self.sessions)
            ),
            format!(
                "{region} will store the API keys, ledgers and audit logs of: {}",
                names(&self.records)
            ),
            format!(
                "to keep a tenant out of {region}, pin it before the region's nodes join: `pspd tenant set NAME --regions LIST`"
            ),
        ];
        if !self.beginning.is_empty() {
            let first = names(&self.beginning);
            lines.insert(
                1,
                format!(
                    "all other regions will also begin to store copies of the sessions of: {first}"
                ),
            );
        }
        lines
    }
}

/// `pspd region add --dry-run`.
pub(super) async fn preview(
    context: &Context,
    servers: &Http,
    region: &str,
) -> Result<(), Problem> {
    let copied = Copied::read(context, servers, region).await?;
    let json = json!({"name": region, "sessionsOf": copied.sessions, "firstCopiesOf": copied.beginning, "recordsOf": copied.records});
    output::text(&copied.lines(region).join("\n"), &json, context.output())
}

/// Says on standard error whose data a new region will receive.
pub(super) async fn announce(context: &Context, servers: &Http, region: &str) {
    match Copied::read(context, servers, region).await {
        Ok(copied) => copied
            .lines(region)
            .iter()
            .for_each(|line| console::note(line)),
        Err(problem) => console::note(&format!(
            "{region} will store data of every tenant that is not pinned, including sessions if the tenant or its plan has copies. The tenants cannot be listed: {problem}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey() -> Survey {
        let sync = json!({"mode": "geo-sync", "failover": "automatic"});
        let survey = json!({
            "plans": {
                "free": {},
                "old": {"availabilityPpm": 999_000},
                "new": {"availabilityPpm": 999_900, "copies": sync},
            },
            "tenants": [
                {"name": "free", "plan": "free", "copiesFollowPlan": true},
                {"name": "backed", "plan": "old", "copies": sync},
                {"name": "old", "plan": "old", "copies": {"mode": "geo", "failover": "manual"}},
                {"name": "own", "plan": "new"},
                {"name": "pinned", "plan": "new", "copies": sync, "regions": ["us", "sa"]},
                {"name": "plain", "plan": "new", "copiesFollowPlan": true},
            ],
        });
        typed(&survey).unwrap()
    }

    #[test]
    fn each_sla_that_is_not_backed_has_its_command() {
        let survey = survey();
        let commands = |regions: &[&str]| -> Vec<String> {
            let tenants = survey.tenants.iter();
            tenants
                .filter_map(|tenant| Some(survey.unbacked(tenant, regions)?.command))
                .collect()
        };
        assert_eq!(commands(&["us", "sa"]), ["pspd region add NAME"; 5]);
        let expected = [
            "pspd tenant set old --copies geo-sync --failover automatic",
            "pspd tenant set own --copies plan",
            "pspd tenant set pinned --regions us,sa,eu",
            "pspd region status",
        ];
        assert_eq!(commands(&["eu", "us", "ap", "sa"]), expected);
    }

    #[test]
    fn the_third_region_also_receives_the_copies_of_plans_and_nothing_that_is_pinned() {
        assert_eq!(survey().copied(2).sessions, ["backed", "old"]);
        let third = survey().copied(3);
        assert_eq!(third.sessions, ["backed", "old", "plain"]);
        assert_eq!(
            third.lines("ap")[1],
            "all other regions will also begin to store copies of the sessions of: plain"
        );
        assert_eq!(third.records, ["free", "backed", "old", "own", "plain"]);
    }
}
