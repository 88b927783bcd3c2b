//! The files by which a node tells its supervisor and its operator what has become of its data folder.

use std::path::Path;

/// The file that a node leaves in its data folder when the cluster has removed it. The node never reads it.
pub const REMOVED_FILE: &str = "removed";

/// Marker file in the data folder. It says that the present disk must not be used any more, and why.
pub const REBUILD_FILE: &str = "rebuild";

/// Marker file in the data folder, from `pspd recover` until the node has bound all names again.
pub const RECOVERED_FILE: &str = "recovered";

/// The same in a cluster of several regions, where the node serves meanwhile.
pub const RECOVERED_REGIONS_FILE: &str = "recovered-regions";

/// Tells supervisors and operators that this data folder is of no more use.
///
/// # Errors
/// If the file cannot be written.
pub fn mark_removed(data: &Path) -> std::io::Result<()> {
    let text =
        "The cluster has removed this node. It refuses this folder and the node's certificate.\n";
    std::fs::write(data.join(REMOVED_FILE), text)
}
