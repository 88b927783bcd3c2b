//! This node's certificates: reports when they expire, and takes over renewed ones.
//!
//! The expiry of each certificate is a metric; an alert in `deploy/prometheus/alerts.yml` warns weeks before. The
//! certificate for other nodes is read again every [`RELOAD_INTERVAL`]. New connections use the new one, open
//! connections continue. A certificate that has expired, or that belongs to another node or cluster, is refused, and
//! the old one stays in use. The gateway does the same with the certificate for clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::time::UnixMillis;
use raft::host::Host;
use raft::transport::ca::{ClusterName, Fingerprint, Identity};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::time::{MissedTickBehavior, interval};

use crate::join::cluster_name;
use crate::metrics::CERTIFICATE_EXPIRY;
use environment::config::Config;

/// How often the files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// When the first certificate in a file expires. `None` if it cannot be read.
fn expiry_of(file: &Path) -> Option<UnixMillis> {
    let certificate = CertificateDer::from_pem_file(file).ok()?;
    raft::transport::ca::expiry(&certificate)
}

/// Sets the metric with the expiry of a certificate. `what` is its label: `nodes` or `clients`.
fn report_expiry(what: &'static str, file: &Path) {
    // The code that uses the certificate reports a file that cannot be read.
    if let Some(end) = expiry_of(file) {
        let gauge = metrics::gauge!(CERTIFICATE_EXPIRY, "for" => what);
        #[expect(clippy::cast_precision_loss, reason = "seconds of this century")]
        gauge.set((end.0 / 1000) as f64);
    }
}

/// A hash of the identity folder's files. `None` while one of them is missing.
fn content(folder: &Path) -> Option<Vec<u8>> {
    let files = ["node.crt", "node.key", "ca.crt"].map(|name| std::fs::read(folder.join(name)));
    let files: Result<Vec<_>, _> = files.into_iter().collect();
    Some(blake3::hash(&files.ok()?.concat()).as_bytes().to_vec())
}

/// Loads the identity from this folder for new connections, if this authority signed it. Returns whether it is used
/// now.
fn load_renewed(
    folder: &Path,
    cluster: ClusterName,
    authority: Option<Fingerprint>,
    host: &Host,
) -> bool {
    let now = UnixMillis(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0));
    if expiry_of(&folder.join("node.crt")).is_none_or(|end| end <= now) {
        tracing::error!(
            "the node's new certificate has expired or cannot be read: the old one stays in use"
        );
        return false;
    }
    let renewed = Identity::load(folder, cluster);
    let renewed = renewed.map_err(|error| error.to_string());
    let renewed = renewed.and_then(|identity| {
        // Other nodes would refuse a certificate of another authority.
        if Some(identity.authority_fingerprint()) != authority {
            return Err("it was signed by another authority".to_owned());
        }
        let set = host.transport().set_identity(&identity);
        set.map_err(|error| error.to_string())
    });
    let is_used = renewed.is_ok();
    match renewed {
        Ok(()) => tracing::info!("the node uses its new certificate"),
        Err(error) => {
            tracing::error!(
                error,
                "the node's new certificate is refused: the old one stays in use"
            );
        }
    }
    is_used
}

/// The task `certificates` (`tasks.rs`).
pub(crate) async fn watch(config: Config, host: Arc<Host>) {
    let folder = config.secrets.identity.clone();
    let clients: Option<PathBuf> = config.secrets.tls_certificate.clone();
    let Ok(cluster) = cluster_name(&config) else {
        // The start has already checked the name. A task must not end by itself.
        return std::future::pending().await;
    };
    let first_one = Identity::load(&folder, cluster.clone()).ok();
    let authority = first_one.map(|identity| identity.authority_fingerprint());
    let mut used = content(&folder);
    let mut first = true;
    let mut ticks = interval(RELOAD_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (folder, clients, cluster) = (folder.clone(), clients.clone(), cluster.clone());
        let (host, before) = (Arc::clone(&host), used.clone());
        let look = tokio::task::spawn_blocking(move || {
            let now = content(&folder);
            let is_new = now.is_some() && now != before;
            if first || is_new && load_renewed(&folder, cluster, authority, &host) {
                report_expiry("nodes", &folder.join("node.crt"));
            }
            if let Some(clients) = clients {
                report_expiry("clients", &clients);
            }
            now
        });
        first = false;
        if let Ok(Some(now)) = look.await {
            used = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_of_a_certificate_is_read_from_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.crt");
        assert_eq!(expiry_of(&file), None);
        std::fs::write(&file, "no certificate").unwrap();
        assert_eq!(expiry_of(&file), None);
        let out = folder.path().join("ca");
        std::fs::create_dir(&out).unwrap();
        let authority =
            raft::transport::ca::Authority::create("dev".parse().unwrap(), 1_790_000_000);
        authority.unwrap().save(&out).unwrap();
        let end = expiry_of(&out.join("ca.crt")).expect("a certificate");
        assert!(end > UnixMillis(1_800_000_000_000), "{end:?}");
    }
}
