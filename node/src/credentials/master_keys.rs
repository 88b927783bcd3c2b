//! Reads the master keys from their file or program, at the start and again while the node runs.

use environment::config::{Config, SecretFiles};
use environment::exit::{Exit, Problem, chain};
use environment::secrets::{
    RELOAD_INTERVAL, SecretError, read_master_keys, run_master_key_command,
};
use service::{KeyRing, MasterKey};
use tokio::time::interval;

use crate::metrics::SECRET_RELOAD_FAILED;

fn master_keys(from: &SecretFiles) -> Result<Vec<MasterKey>, SecretError> {
    let keys = match from.master_key_command.is_empty() {
        true => read_master_keys(&from.master_key)?,
        false => run_master_key_command(&from.master_key_command)?,
    };
    let keys = keys.into_iter();
    Ok(keys
        .map(|(number, key)| MasterKey::new(number, *key.expose()))
        .collect())
}

/// Reads the master keys. None of them encrypts a new key until the cluster has named it.
pub(crate) fn key_ring(config: &Config) -> Result<KeyRing, Problem> {
    if !config.secrets.has_master_key() {
        let text = "this node joined to store sessions, so it needs the master key";
        let hint = "set secrets.master_key or secrets.master_key_command";
        return Err(Problem::new(Exit::Config, text).hint(hint));
    }
    let keys = master_keys(&config.secrets).map_err(|error| {
        let exit = match error {
            SecretError::Program { .. } => Exit::Unavailable,
            _ => Exit::Config,
        };
        Problem::new(exit, "cannot read the master key").because(error)
    })?;
    let mut keys = keys.into_iter();
    let oldest = keys.next().expect("the list of keys is not empty");
    Ok(KeyRing::new(oldest, keys.collect()).unchecked())
}

/// The task `master-keys` (`tasks.rs`): reads the master keys again every [`RELOAD_INTERVAL`], and adds new ones to
/// `keys`.
pub(crate) async fn reload(from: SecretFiles, keys: KeyRing) {
    let mut ticks = interval(RELOAD_INTERVAL);
    loop {
        ticks.tick().await;
        let own = from.clone();
        let read = tokio::task::spawn_blocking(move || master_keys(&own)).await;
        metrics::gauge!(SECRET_RELOAD_FAILED, "secret" => "master_key")
            .set(f64::from(!matches!(read, Ok(Ok(_)))));
        match read {
            Ok(Ok(read)) => keys.replace_file_keys(read),
            Ok(Err(error)) => {
                tracing::error!(
                    error = chain(&error),
                    "cannot read the master keys again: the present ones stay in use"
                );
            }
            Err(error) => tracing::error!(%error, "reading the master keys failed"),
        }
    }
}
