//! `pspd cluster credentials`, `pspd key new-secret`, and `pspd node join-tokens` and `revoke-token`.

use std::path::Path;

use api::credentials::{ClusterCredentials, JoinTokens, NodeCredentials};
use client::{Call, Http, json_of, storage_nodes, typed};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::printable::printable;
use environment::secrets::add_cluster_secret;
use http::Method;
use serde_json::{Value, json};

use super::Context;
use super::membership::TOKENS;
use super::output::{self, Output, cells};

/// Prints what each node uses. Fails while the nodes differ, so that a script can wait for a step of a replacement.
pub(super) async fn show(context: &Context) -> Result<(), Problem> {
    let answer = ask(context.admin()?, Method::GET, "/admin/v1/credentials").await?;
    let all: ClusterCredentials = typed(&answer)?;
    if context.output() == Some(Output::Json) {
        output::pretty(&answer, None)?;
    } else {
        output::table(
            [
                "NODE",
                "ISSUER",
                "TRUSTS",
                "CA.KEY",
                "SECRET",
                "OPERATOR KEYS",
            ],
            all.nodes.iter().map(row),
        )?;
    }
    let faults = faults(&all);
    if faults.is_empty() {
        Ok(())
    } else {
        Err(
            Problem::new(Exit::Unavailable, printable(&faults.join("; ")))
                .hint("nodes take changed files within 10 seconds"),
        )
    }
}

fn row(node: &NodeCredentials) -> [String; 6] {
    let short = |hash: &String| format!("{hash:.8}");
    let mut trusted: Vec<String> = node.trusted.iter().map(short).collect();
    trusted.sort();
    trusted.dedup();
    let secret = (1..)
        .zip(&node.secrets)
        .find(|(_, secret)| secret.ends.is_none());
    let secret = secret
        .map(|(line, secret)| format!("{} ({line} of {})", short(&secret.id), node.secrets.len()));
    cells![
        node.node,
        short(&node.issuer),
        trusted,
        node.admits.as_ref().map(short),
        secret,
        node.operator_keys
    ]
}

fn faults(all: &ClusterCredentials) -> Vec<String> {
    let mut faults: Vec<String> = all
        .missing
        .iter()
        .map(|node| format!("node {node} does not answer, or runs an older version"))
        .collect();
    for node in &all.nodes {
        faults.extend(
            node.problems
                .iter()
                .map(|problem| format!("node {}: {problem}", node.node)),
        );
        if node
            .admits
            .as_ref()
            .is_some_and(|admits| *admits != node.issuer)
        {
            faults.push(format!(
                "node {} has the ca.key of another authority than its certificate",
                node.node
            ));
        }
    }
    let rows: Vec<_> = all.nodes.iter().map(row).collect();
    for (column, what) in [
        (1, "issuers"),
        (2, "trusted authorities"),
        (4, "cluster secrets"),
        (5, "numbers of operator's keys"),
    ] {
        // An edge needs no operator's key.
        let mut values = rows
            .iter()
            .map(|row| &row[column])
            .filter(|value| *value != "0");
        if values
            .next()
            .is_some_and(|first| values.any(|value| value != first))
        {
            faults.push(format!("the nodes have different {what}"));
        }
    }
    faults
}

/// Adds a cluster secret to a file.
pub(super) fn add_secret(file: &Path, output: Option<Output>) -> Result<(), Problem> {
    let count = add_cluster_secret(file).or_problem(Exit::Config, || "no secret was added")?;
    let file = file.display().to_string();
    let text = format!(
        "{file} has {count} secrets now. Put this same file on every node and edge; `pspd cluster credentials` shows when they use the new one"
    );
    output::text(&text, &json!({"file": file, "secrets": count}), output)
}

/// Prints the valid join tokens.
pub(super) async fn list_tokens(context: &Context) -> Result<(), Problem> {
    let answer = ask(context.admin()?, Method::GET, TOKENS).await?;
    if context.output() == Some(Output::Json) {
        return output::pretty(&answer, None);
    }
    let tokens = typed::<JoinTokens>(&answer)?.tokens.into_iter();
    output::table(
        ["ID", "EXPIRES", "USES LEFT"],
        tokens.map(|token| cells![token.id, token.expires, token.uses]),
    )
}

/// Revokes a join token.
pub(super) async fn revoke_token(context: &Context, id: &str) -> Result<(), Problem> {
    // The text of a token must not get into a path, which is logged.
    if id.len() != 16 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Problem::new(
            Exit::Usage,
            "the id of a join token has 16 hexadecimal digits",
        )
        .hint("`pspd node join-tokens` lists the ids"));
    }
    let answer = ask(context.admin()?, Method::DELETE, &format!("{TOKENS}/{id}")).await?;
    console::note("nodes that have joined with it stay: `pspd cluster status` lists all nodes");
    output::text(id, &answer, context.output())
}

async fn ask(servers: Http, method: Method, path: &str) -> Result<Value, Problem> {
    json_of(
        &storage_nodes(servers)
            .await
            .call(&Call::new(method, path))
            .await?,
    )
}
