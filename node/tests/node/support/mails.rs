//! The mails that nodes write into a folder. `pspd dev` prints and removes those in its own folder, so tests set another.

use std::fs;
use std::path::{Path, PathBuf};

use kit::{Cluster, until};

/// What precedes the code in the link of a sign-in mail.
const BEFORE_CODE: &str = "#code=";

fn folder_of(cluster: &Cluster) -> PathBuf {
    cluster.folder().join("kept-mails")
}

/// Lets the nodes keep their mails.
pub(crate) fn keep(cluster: Cluster) -> Cluster {
    let setting = format!("mail.folder={}", folder_of(&cluster).display());
    cluster.with_setting(&setting)
}

fn code_in(file: &Path, address: &str) -> Option<String> {
    let mail = fs::read_to_string(file).ok()?;
    let text = mail.strip_prefix(&format!("To: {address}\n"))?;
    let (_, rest) = text.split_once(BEFORE_CODE)?;
    let (code, _) = rest.split_once('\n')?;
    Some(code.to_owned())
}

/// Waits for the sign-in code of an address that has asked for one once.
pub(crate) async fn sign_in_code(cluster: &Cluster, address: &str) -> String {
    until("the sign-in mail has arrived", async || {
        let files = fs::read_dir(folder_of(cluster)).ok()?;
        files
            .flatten()
            .find_map(|file| code_in(&file.path(), address))
    })
    .await
}
