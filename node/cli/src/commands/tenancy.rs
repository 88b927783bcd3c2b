//! `pspd tenant`, `key`, `member` and `plan`. The output is the server's JSON, or a table of it.

use std::time::Duration;

use http::Method;
use serde_json::{Map, Value, json};

use super::account::{Account, TENANTS, path_of, tenant_and};
use super::args::tenancy::{KeyCommand, MemberCommand, PlanCommand, TenantChanges, TenantCommand};
use super::file::read_json;
use super::output::{Output, columns, pretty, table};
use super::session::{erase, receipt_or_erase};
use super::{Context, master_key};
use client::{Call, Http, get, json_of, percent_encode, send};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::progress;

const PLANS: &str = "/admin/v1/plans";
/// How often to check whether older keys remain.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Builds the body of a request that changes a tenant. `copies` are the tenant's present settings for copies.
fn settings_body(settings: TenantChanges, mut copies: Value) -> Result<Value, Problem> {
    let mut body = Map::new();
    let mut set = |name: &str, value: Option<Value>| {
        if let Some(value) = value {
            body.insert(name.to_owned(), value);
        }
    };
    set("plan", settings.plan.map(Value::from));
    set("title", settings.title.map(Value::from));
    set("teams", settings.teams.map(Value::from));
    let regions = settings.regions.map(|names| match names.as_slice() {
        [all] if all == "all" => Value::Null,
        _ => names.into(),
    });
    set("regions", regions);
    let changes = [
        ("mode", settings.copies.map(|it| json!(it))),
        ("whenSilent", settings.when_silent.map(|it| json!(it))),
        ("failover", settings.failover.map(|it| json!(it))),
    ];
    let is_changed = changes.iter().any(|(_, value)| value.is_some());
    for (name, value) in changes {
        if let Some(value) = value {
            copies[name] = value;
        }
    }
    set("copies", is_changed.then_some(copies));
    set("suspended", settings.suspended.map(Value::from));
    let json = |text: Option<String>, what: &str, example: &str| {
        let value = text
            .map(|text| serde_json::from_str::<Value>(&text))
            .transpose();
        value.or_problem(Exit::Usage, || {
            format!("{what} is not JSON, as in {example}, or null")
        })
    };
    let example = r#"{"callsPerSecond":10,"burst":20}"#;
    set("limits", json(settings.limits, "--limits", example)?);
    let example = r#"{"revisions":10,"revisionDays":30}"#;
    set(
        "retention",
        json(settings.retention, "--retention", example)?,
    );
    Ok(Value::Object(body))
}

/// `pspd tenant ...`
pub(crate) async fn tenant(context: &Context, command: TenantCommand) -> Result<(), Problem> {
    let answer = match command {
        TenantCommand::Ls { output } => {
            let tenants = get(&context.operator()?, TENANTS).await?;
            if output == Output::Json {
                return pretty(&tenants, None);
            }
            let heads = ["NAME", "PLAN", "TEAMS", "DEVELOPERS", "SUSPENDED", "TITLE"];
            let names = ["name", "plan", "teams", "developers", "suspended", "title"];
            return columns(heads, &tenants["tenants"], names);
        }
        TenantCommand::Show { name } => Account::open(context, name).await?.tenant().await?,
        TenantCommand::Make {
            name,
            plan,
            title,
            regions,
        } => {
            let mut settings = json!({"name": name, "plan": plan, "regions": regions});
            if let Some(title) = title {
                settings["title"] = title.into();
            }
            send(&context.operator()?, Method::POST, TENANTS, &settings).await?
        }
        TenantCommand::Set { name, changes } => {
            let (servers, path) = (context.operator()?, path_of(&name));
            let copies = get(&servers, &path).await?["copies"].take();
            let settings = settings_body(*changes, copies)?;
            send(&servers, Method::PATCH, &path, &settings).await?
        }
        TenantCommand::Erase {
            name,
            receipt,
            wait,
            yes: _,
        } => {
            let (servers, path) = (context.operator()?, path_of(&name) + "/erase");
            return erase(
                &servers,
                &path,
                receipt_or_erase(receipt),
                wait,
                context.output(),
            )
            .await;
        }
    };
    pretty(&answer, context.output())
}

/// `pspd key ...`
pub(crate) async fn key(context: &Context, command: KeyCommand) -> Result<(), Problem> {
    let answer = match command {
        KeyCommand::Ls { tenant, output } => {
            let listed = Account::open(context, tenant).await?.get("keys").await?;
            if output == Output::Json {
                return pretty(&listed, None);
            }
            let heads = [
                "ID", "NAME", "ROLE", "TAG", "MEMBER", "CREATED", "EXPIRES", "REVOKED",
            ];
            let names = [
                "id", "name", "role", "tag", "member", "created", "expires", "revoked",
            ];
            return columns(heads, &listed["keys"], names);
        }
        KeyCommand::Make {
            tenant,
            name,
            role,
            tag,
            member,
            calls_per_second,
            expires_in_seconds,
        } => {
            let settings = json!({
                "name": name, "role": role, "tag": tag, "member": member,
                "callsPerSecond": calls_per_second, "expiresInSeconds": expires_in_seconds,
            });
            let account = Account::open(context, tenant).await?;
            account.send(Method::POST, "keys", &settings).await?
        }
        KeyCommand::Rotate {
            tenant,
            id,
            grace_seconds,
        } => {
            let (tenant, id) = tenant_and(tenant, id, "the key's ID")?;
            let path = format!("keys/{}/rotate", percent_encode(&id));
            let settings = json!({ "graceSeconds": grace_seconds });
            let account = Account::open(context, tenant).await?;
            account.send(Method::POST, &path, &settings).await?
        }
        KeyCommand::Revoke { tenant, id } => {
            let (tenant, id) = tenant_and(tenant, id, "the key's ID")?;
            let path = format!("keys/{}", percent_encode(&id));
            Account::open(context, tenant).await?.delete(&path).await?
        }
        KeyCommand::NewMaster { file } => return master_key::add(&file, context.output()),
        KeyCommand::RotateMaster { number, output } => {
            let servers = client::storage_nodes(context.admin()?).await;
            return master_key::rotate(&servers, number, output).await;
        }
        KeyCommand::RotateSealing { tenant } => {
            let servers = client::storage_nodes(context.operator()?).await;
            rotate_sealing(&servers, &tenant).await?
        }
    };
    pretty(&answer, context.output())
}

/// Replaces the key that encrypts the keys of a tenant's sessions, and waits until no older one remains.
async fn rotate_sealing(servers: &Http, tenant: &str) -> Result<Value, Problem> {
    let path = path_of(tenant) + "/sealing-key";
    let mut method = Method::POST;
    loop {
        // Shards without a leader and nodes that do not answer are waited for.
        let status = json_of(&servers.call_with_retries(&Call::new(method, &path)).await?)?;
        if status["pending"] == json!(0) {
            return Ok(status);
        }
        progress::say(&format!(
            "{} shards still have an older key",
            status["pending"]
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
        method = Method::GET;
    }
}

/// `pspd member ...`. Each command prints the members as they are afterwards.
pub(crate) async fn member(context: &Context, command: MemberCommand) -> Result<(), Problem> {
    let tenant = match command {
        MemberCommand::Ls { tenant } => Account::open(context, tenant).await?.tenant().await?,
        MemberCommand::Add { tenant, name, role } => {
            let (tenant, name) = tenant_and(tenant, name, "the member's NAME")?;
            let member = json!({"name": name, "role": role});
            let account = Account::open(context, tenant).await?;
            account.send(Method::PUT, "members", &member).await?
        }
        MemberCommand::Rm { tenant, name } => {
            let (tenant, name) = tenant_and(tenant, name, "the member's NAME")?;
            let path = format!("members?name={}", percent_encode(&name));
            Account::open(context, tenant).await?.delete(&path).await?
        }
    };
    if context.output() == Some(Output::Json) {
        return pretty(&json!({"members": tenant["members"]}), None);
    }
    columns(
        ["NAME", "ROLE", "ADDED"],
        &tenant["members"],
        ["name", "role", "added"],
    )
}

/// `pspd plan ...`
pub(crate) async fn plan(context: &Context, command: PlanCommand) -> Result<(), Problem> {
    let servers = &context.operator()?;
    match command {
        PlanCommand::Ls { output } => {
            let plans = get(servers, PLANS).await?;
            if output == Output::Json {
                return pretty(&plans, None);
            }
            let named = plans["plans"].as_object();
            let rows: Vec<Value> = named
                .into_iter()
                .flatten()
                .map(|(name, plan)| json!({"name": name, "plan": plan, "from": plans["pricesFrom"][name]}))
                .collect();
            let heads = [
                "NAME",
                "SESSIONS",
                "CALLS A DAY",
                "FEE",
                "PER",
                "SESSION PRICE",
                "PRICES FROM",
            ];
            table(heads, &rows.into(), |it| {
                let plan = &it["plan"];
                [
                    it["name"].clone(),
                    plan["limits"]["liveSessions"].clone(),
                    plan["limits"]["callsPerDay"].clone(),
                    plan["fee"]["microDollars"].clone(),
                    plan["fee"]["per"].clone(),
                    plan["sessions"]["model"].clone(),
                    it["from"].clone(),
                ]
            })
        }
        PlanCommand::Put { name, file } => {
            let plan = read_json(&file)?;
            let path = format!("{PLANS}/{}", percent_encode(&name));
            pretty(
                &send(servers, Method::PUT, &path, &plan).await?,
                context.output(),
            )
        }
    }
}
