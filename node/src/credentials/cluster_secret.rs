//! The replacement of the cluster secret. Its file has a line for each secret, the newest last.
//!
//! Nodes take tokens of a new secret at once, and issue them when all nodes have it. The older secrets then get an end,
//! which nodes learn from each other and keep in their data folders. So a restart gives no old secret a new hour. The first
//! line stays for good, because the key that signs exports derives from it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use api::credentials::{ClusterCredentials, ClusterSecret, NodeCredentials};
use environment::secrets::{Key, write_private};
use gateway::ClusterSecrets;
use model::time::UnixMillis;
use secrecy::SecretBox;

use super::survey::check_complete;

/// For how long the tokens of a replaced secret are taken.
const GRACE: Duration = Duration::from_hours(1);
/// The file in the data folder that has the ends, as JSON.
const ENDS_FILE: &str = "replaced-secrets";

/// See the module.
pub(super) struct SecretRotation {
    /// Never empty.
    keys: Vec<Key>,
    /// By the secrets' ids. The last of `keys` has no end.
    ends: BTreeMap<String, u64>,
    saved_ends: BTreeMap<String, u64>,
}

fn id_of(key: &Key) -> String {
    hex::encode(&blake3::derive_key("psp-edge 2026 cluster secret id", key.expose())[..16])
}

/// Whether a node with `own` takes the tokens of one with `other`, and signs exports as that does.
fn takes(own: &[ClusterSecret], other: &[ClusterSecret]) -> bool {
    let current = other.iter().find(|secret| secret.ends.is_none());
    own.first().map(|first| &first.id) == other.first().map(|first| &first.id)
        && current.is_some_and(|current| own.iter().any(|secret| secret.id == current.id))
}

impl SecretRotation {
    /// Ends that cannot be read from the folder `data` come from the other nodes.
    pub(super) fn load(keys: Vec<Key>, data: &Path) -> Self {
        let json = std::fs::read(data.join(ENDS_FILE)).unwrap_or_default();
        let ends: BTreeMap<String, u64> = serde_json::from_slice(&json).unwrap_or_default();
        let mut loaded = Self {
            keys,
            saved_ends: ends.clone(),
            ends,
        };
        loaded.keep_ends_of_older();
        loaded
    }

    fn older(&self) -> Vec<String> {
        self.keys.iter().rev().skip(1).map(id_of).collect()
    }

    fn keep_ends_of_older(&mut self) {
        let older = self.older();
        self.ends.retain(|id, _| older.contains(id));
    }

    /// The position of the secret that issues tokens.
    fn current(&self) -> usize {
        self.keys
            .iter()
            .take_while(|key| self.ends.contains_key(&id_of(key)))
            .count()
    }

    /// Whether the file has a secret that is not in use yet.
    pub(super) fn has_newer(&self) -> bool {
        self.current() + 1 < self.keys.len()
    }

    /// Takes the file's present content. Only a node that `differs` from the others may give up a secret that it uses.
    pub(super) fn replace_file(&mut self, keys: Vec<Key>, differs: bool) -> Result<(), String> {
        let current = self.keys[self.current()].expose();
        let is_continued = keys[0].expose() == self.keys[0].expose()
            && keys.iter().any(|key| key.expose() == current);
        if !is_continued && !differs {
            return Err("the file must keep its first line, which signs exports, and the secret in use: put them back, and add a secret with `pspd key new-secret`".to_owned());
        }
        self.keys = keys;
        self.keep_ends_of_older();
        Ok(())
    }

    /// Takes over the ends that other nodes have set. The earliest one counts.
    pub(super) fn learn(&mut self, others: &[NodeCredentials]) {
        for secret in others.iter().flat_map(|node| &node.secrets) {
            if let Some(end) = secret.ends {
                let known = self.ends.entry(secret.id.clone()).or_insert(end);
                *known = end.min(*known);
            }
        }
        self.keep_ends_of_older();
    }

    /// Whether more nodes disagree with this one than agree, itself included. `None` without a majority.
    pub(super) fn differs(&self, others: &[NodeCredentials]) -> Option<bool> {
        let own = self.listed();
        let against = others
            .iter()
            .filter(|node| !takes(&own, &node.secrets) || !takes(&node.secrets, &own))
            .count();
        let with = 1 + others.len() - against;
        (!others.is_empty() && against != with).then_some(against > with)
    }

    /// Begins to use the newest secret, if it is the newest of all nodes.
    pub(super) fn switch(
        &mut self,
        all: &ClusterCredentials,
        now: UnixMillis,
    ) -> Result<(), String> {
        check_complete(all)?;
        let own = self.listed();
        if let Some(other) = all
            .nodes
            .iter()
            .find(|node| node.secrets.last() != own.last())
        {
            return Err(format!(
                "the new secret waits until node {} has the same file",
                other.node
            ));
        }
        for id in self.older() {
            self.ends.entry(id).or_insert_with(|| now.plus(GRACE).0);
        }
        tracing::info!("the new cluster secret is in use");
        Ok(())
    }

    /// If the ends have changed: the work that writes them to a data folder.
    pub(super) fn unsaved(&self) -> Option<impl FnOnce(&Path) -> io::Result<()> + use<>> {
        let json = (self.ends != self.saved_ends).then(|| api::to_text(&self.ends))?;
        Some(move |data: &Path| write_private(&data.join(ENDS_FILE), json.as_bytes()))
    }

    pub(super) fn note_saved(&mut self) {
        self.saved_ends.clone_from(&self.ends);
    }

    pub(super) fn listed(&self) -> Vec<ClusterSecret> {
        self.keys
            .iter()
            .map(id_of)
            .map(|id| ClusterSecret {
                ends: self.ends.get(&id).copied(),
                id,
            })
            .collect()
    }

    pub(super) fn for_gateway(&self, now: UnixMillis) -> ClusterSecrets {
        let boxed = |key: &Key| SecretBox::new(Box::new(*key.expose()));
        let current = &self.keys[self.current()];
        let others = self.keys.iter().filter(|key| {
            key.expose() != current.expose()
                && self.ends.get(&id_of(key)).is_none_or(|end| now.0 < *end)
        });
        ClusterSecrets {
            first: boxed(&self.keys[0]),
            current: boxed(current),
            others: others.map(boxed).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    fn keys(bytes: &[u8]) -> Vec<Key> {
        let folder = tempfile::tempdir().unwrap();
        let lines: Vec<_> = bytes.iter().map(|byte| hex::encode([*byte; 32])).collect();
        write_private(&folder.path().join("secret"), lines.join("\n").as_bytes()).unwrap();
        environment::secrets::read_cluster_secrets(&folder.path().join("secret")).unwrap()
    }

    fn node(bytes: &[u8]) -> SecretRotation {
        SecretRotation::load(keys(bytes), Path::new("/nonexistent"))
    }

    fn reports(nodes: &[&SecretRotation]) -> ClusterCredentials {
        let nodes = nodes.iter().map(|node| NodeCredentials {
            secrets: node.listed(),
            ..NodeCredentials::default()
        });
        ClusterCredentials {
            nodes: nodes.collect(),
            missing: Vec::new(),
        }
    }

    /// The secret that issues, then the others that are taken.
    fn used(node: &SecretRotation, minute: u64) -> Vec<u8> {
        let secrets = node.for_gateway(UnixMillis(minute * 60_000));
        [secrets.current]
            .iter()
            .chain(&secrets.others)
            .map(|secret| secret.expose_secret()[0])
            .collect()
    }

    #[test]
    fn a_new_secret_waits_for_all_nodes_and_each_old_one_has_its_own_hour() {
        let mut own = node(&[1, 2]);
        assert!(own.switch(&reports(&[&node(&[1])]), UnixMillis(0)).is_err());
        assert!(
            own.switch(
                &ClusterCredentials {
                    missing: vec![3],
                    ..reports(&[&own])
                },
                UnixMillis(0)
            )
            .is_err()
        );
        assert_eq!(used(&own, 999), [1, 2]);
        own.switch(&reports(&[&own]), UnixMillis(0)).unwrap();
        own.replace_file(keys(&[1, 2, 3]), false).unwrap();
        own.switch(&reports(&[&own]), UnixMillis(30 * 60_000))
            .unwrap();
        let mut joined = node(&[1, 2, 3]);
        joined.learn(&reports(&[&own]).nodes);
        for node in [own, joined] {
            assert_eq!(
                [59, 60, 90].map(|minute| used(&node, minute)),
                [vec![3, 1, 2], vec![3, 2], vec![3]]
            );
        }
    }

    #[test]
    fn only_a_node_that_is_outvoted_gives_up_its_secret() {
        let (mut wrong, right) = (node(&[9]), node(&[1]));
        assert_eq!(right.differs(&reports(&[&wrong]).nodes), None);
        assert_eq!(
            right.differs(&reports(&[&wrong, &node(&[1, 2])]).nodes),
            Some(false)
        );
        assert_eq!(wrong.differs(&reports(&[&right, &right]).nodes), Some(true));
        assert!(wrong.replace_file(keys(&[1]), false).is_err());
        assert!(wrong.replace_file(keys(&[1, 9]), false).is_err());
        wrong.replace_file(keys(&[1]), true).unwrap();
        assert_eq!(used(&wrong, 0), [1]);
    }
}
