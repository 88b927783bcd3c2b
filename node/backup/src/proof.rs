//! Authenticates backups: checks that a cluster with the same master key created them.
//!
//! Sessions are encrypted. But a person who can write to the backup store could add an API key of their own to a
//! tenant, or mix the data of several backups. So the table of contents, which has the hashes of all objects, is
//! authenticated under the master key.

use api::admin::{Proof, ProofInput};
use client::{Call, Http};
use environment::exit::{Exit, OrProblem as _, Problem};
use http::Method;

const PATH: &str = "/admin/v1/backup/proof";

/// Asks for the authentication code of a hash, under this master key or the one in use. `None` if the cluster refuses
/// the request or does not know it.
async fn ask(servers: &Http, hash: &str, key: Option<u32>) -> Result<Option<Proof>, Problem> {
    let hash = hash.to_owned();
    let call = Call::new(Method::POST, PATH).json(&ProofInput { hash, key });
    let answer = match servers.call(&call).await {
        Err(problem) if matches!(problem.exit(), Exit::Refused | Exit::NotFound) => {
            return Ok(None);
        }
        answer => answer?,
    };
    let proof = serde_json::from_slice(&answer);
    proof.or_problem(Exit::Failed, || "a node's answer is damaged")
}

/// Lets the cluster authenticate a hash. `None` if its nodes cannot, because they run version 0.1.0.
pub(crate) async fn make(servers: &Http, hash: &str) -> Result<Option<Proof>, Problem> {
    ask(servers, hash, None).await
}

/// Checks that this hash was authenticated. Returns `false` if the cluster cannot tell, because it lacks the master key
/// of that time.
///
/// # Errors
/// If another hash was authenticated.
pub(crate) async fn check(proof: &Proof, servers: &Http, hash: &str) -> Result<bool, Problem> {
    match ask(servers, hash, Some(proof.key)).await? {
        None => Ok(false),
        Some(expected) if expected == *proof => Ok(true),
        Some(_) => {
            let text = "the backup is not what was backed up";
            let hint = "it was changed in the backup store, or comes from a cluster with another master key";
            Err(Problem::new(Exit::Refused, text).hint(hint))
        }
    }
}
