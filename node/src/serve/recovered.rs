//! Binds the names of this node's sessions again after a recovery of several regions, while the node serves.

use std::sync::Arc;
use std::time::Duration;

use environment::config::Config;
use environment::markers::RECOVERED_REGIONS_FILE;
use raft::host::Host;
use service::Service;
use tokio::time::sleep;

use crate::tasks::Tasks;

/// Between two tries, and between two checks whether the lost regions are removed.
const PAUSE: Duration = Duration::from_secs(5);

/// Starts the task, if `pspd recover` has left its marker.
pub(super) fn start_binding(
    tasks: &mut Tasks,
    config: &Config,
    service: &Arc<Service>,
    host: &Host,
) {
    let marker = config.data.join(RECOVERED_REGIONS_FILE);
    if !marker.exists() {
        return;
    }
    let (service, maps) = (Arc::clone(service), host.map());
    tasks.start("names", async move {
        bind(&service).await;
        // Once more for the sessions that are taken over. By then, the map has the recovery's losses.
        loop {
            sleep(PAUSE).await;
            if maps.borrow().has_all_regions() {
                break;
            }
        }
        bind(&service).await;
        tracing::info!("all names are bound again");
        if let Err(error) = std::fs::remove_file(marker) {
            tracing::warn!(%error, "the next start binds the names once more");
        }
        // A task that ends would end the node.
        std::future::pending::<()>().await;
    });
}

async fn bind(service: &Service) {
    while let Err(error) = service.bind_all_names().await {
        tracing::info!(%error, "the names are not bound again yet");
        sleep(PAUSE).await;
    }
}
