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

use super::survey::{Poll, check_complete};

/// For how long the tokens of a replaced secret are taken.
const GRACE: Duration = Duration::from_hours(1);
/// The file in the data folder that has the ends, as JSON.
const ENDS_FILE: &str = "replaced-secrets";

/// How this node's cluster secret compares with those of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// Too few of them have answered.
    #[default]
    Unknown,
    /// More nodes have it than any other one.
    Agreed,
    /// As many have another one, but these are newer, or some nodes are silent. The node stays ready.
    Disputed,
    /// More nodes have another one, or as many with an older node among them, or it was replaced.
    Outvoted,
}

/// See the module.
pub(super) struct SecretRotation {
    /// Never empty.
    keys: Vec<Key>,
    /// By the secrets' ids. None is forgotten, so an old file brings no secret back.
    ends: BTreeMap<String, u64>,
    saved_ends: BTreeMap<String, u64>,
}

fn id_of(key: &Key) -> String {
    hex::encode(&blake3::derive_key("psp-edge 2026 cluster secret id", key.expose())[..16])
}

/// Whether two nodes take each other's tokens, and sign exports alike.
fn agree(one: &[ClusterSecret], other: &[ClusterSecret]) -> bool {
    let takes = |own: &[ClusterSecret], other: &[ClusterSecret]| {
        let current = other.iter().find(|secret| secret.ends.is_none());
        current.is_some_and(|current| own.iter().any(|secret| secret.id == current.id))
    };
    one.first().map(|first| &first.id) == other.first().map(|first| &first.id)
        && takes(one, other)
        && takes(other, one)
}

impl SecretRotation {
    /// Ends that cannot be read from the folder `data` come from the other nodes.
    pub(super) fn load(keys: Vec<Key>, data: &Path) -> Self {
        let json = std::fs::read(data.join(ENDS_FILE)).unwrap_or_default();
        let ends: BTreeMap<String, u64> = serde_json::from_slice(&json).unwrap_or_default();
        Self {
            keys,
            saved_ends: ends.clone(),
            ends,
        }
    }

    /// The position of the secret that issues tokens. `None` if the file has only replaced ones.
    fn current(&self) -> Option<usize> {
        self.keys
            .iter()
            .position(|key| !self.ends.contains_key(&id_of(key)))
    }

    /// Whether the file has a secret that is not in use yet.
    pub(super) fn has_newer(&self) -> bool {
        self.current()
            .is_some_and(|current| current + 1 < self.keys.len())
    }

    /// Takes the file's present content. A node may give up a secret that it uses only while others have another one.
    pub(super) fn replace_file(
        &mut self,
        keys: Vec<Key>,
        agreement: Agreement,
    ) -> Result<(), String> {
        let has = |own: &Key| keys.iter().any(|key| key.expose() == own.expose());
        let is_continued = keys[0].expose() == self.keys[0].expose()
            && self
                .current()
                .is_none_or(|current| has(&self.keys[current]));
        if !is_continued && matches!(agreement, Agreement::Agreed | Agreement::Unknown) {
            return Err("the file must keep its first line, which signs exports, and the secret in use: put them back, and add a secret with `pspd key new-secret`".to_owned());
        }
        self.keys = keys;
        Ok(())
    }

    /// Takes over the ends that other nodes have set for the secrets of this one. The earliest one counts.
    pub(super) fn learn(&mut self, others: &[NodeCredentials]) {
        let own: Vec<String> = self.keys.iter().map(id_of).collect();
        for secret in others.iter().flat_map(|node| &node.secrets) {
            if let Some(end) = secret.ends.filter(|_| own.contains(&secret.id)) {
                let known = self.ends.entry(secret.id.clone()).or_insert(end);
                *known = end.min(*known);
            }
        }
    }

    /// Compares the nodes that agree with this one, itself included, with the largest group of the others. A node whose
    /// secret `was_agreed` since its start loses no tie.
    pub(super) fn compare(&self, poll: &Poll, was_agreed: bool) -> Agreement {
        if self.current().is_none() {
            return Agreement::Outvoted;
        }
        let own = self.listed();
        let agreeing = |with: &[ClusterSecret]| {
            poll.reports
                .iter()
                .filter(|node| agree(with, &node.secrets))
                .count()
        };
        let others = poll
            .reports
            .iter()
            .filter(|node| !agree(&own, &node.secrets));
        let against = others
            .map(|node| agreeing(&node.secrets))
            .max()
            .unwrap_or(0);
        let with = 1 + agreeing(&own);
        // In a tie, the cluster's secret is that of the oldest node: a node that joins brings the wrong one.
        let mut older = poll.reports.iter().filter(|node| node.node < poll.own);
        let oldest =
            older.find(|node| agree(&own, &node.secrets) || agreeing(&node.secrets) == with);
        let loses_tie = !was_agreed
            && poll.silent == 0
            && oldest.is_some_and(|node| !agree(&own, &node.secrets));
        if against > with || loses_tie {
            Agreement::Outvoted
        } else if with > against + poll.silent {
            Agreement::Agreed
        } else if against == with {
            Agreement::Disputed
        } else {
            Agreement::Unknown
        }
    }

    /// A hash of an operator's key that only holders of the first secret can try guesses against.
    pub(super) fn name_operator_key(&self, key: &str) -> String {
        let salt = blake3::derive_key("psp-edge 2026 operator key id", self.keys[0].expose());
        hex::encode(&blake3::keyed_hash(&salt, key.as_bytes()).as_bytes()[..8])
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
        for id in self.keys.iter().rev().skip(1).map(id_of) {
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
        let current = self.current();
        let others = self.keys.iter().enumerate().filter(|(at, key)| {
            Some(*at) != current && self.ends.get(&id_of(key)).is_none_or(|end| now.0 < *end)
        });
        ClusterSecrets {
            first: boxed(&self.keys[0]),
            // A node that has only replaced secrets is not ready, and nothing that it issues is taken.
            current: current.map_or_else(
                || SecretBox::new(Box::new(rand::random())),
                |at| boxed(&self.keys[at]),
            ),
            others: others.map(|(_, key)| boxed(key)).collect(),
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
            ..ClusterCredentials::default()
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
        own.replace_file(keys(&[1, 2, 3]), Agreement::Agreed)
            .unwrap();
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

    fn compared(own: &SecretRotation, others: &[&[u8]], silent: usize) -> Agreement {
        let others: Vec<_> = others.iter().map(|bytes| node(bytes)).collect();
        let reports = reports(&others.iter().collect::<Vec<_>>()).nodes;
        own.compare(
            &Poll {
                reports,
                silent,
                own: 0,
            },
            false,
        )
    }

    #[test]
    fn the_newer_node_loses_a_tie_unless_its_secret_was_the_clusters() {
        let poll = Poll {
            reports: reports(&[&node(&[9])]).nodes,
            silent: 0,
            own: 2,
        };
        assert_eq!(node(&[1]).compare(&poll, false), Agreement::Outvoted);
        assert_eq!(node(&[1]).compare(&poll, true), Agreement::Disputed);
    }

    #[test]
    fn only_a_larger_group_outvotes_the_oldest_node() {
        let own = node(&[1]);
        assert_eq!(compared(&own, &[], 0), Agreement::Agreed);
        assert_eq!(compared(&own, &[&[1]], 1), Agreement::Agreed);
        assert_eq!(compared(&own, &[&[9], &[1, 2]], 0), Agreement::Agreed);
        assert_eq!(compared(&own, &[], 2), Agreement::Unknown);
        assert_eq!(compared(&own, &[&[9]], 1), Agreement::Disputed);
        assert_eq!(compared(&own, &[&[8], &[9]], 0), Agreement::Disputed);
        assert_eq!(compared(&own, &[&[9], &[9]], 0), Agreement::Outvoted);
    }

    #[test]
    fn a_node_gives_up_its_secret_only_while_others_have_another_one() {
        let mut wrong = node(&[9]);
        assert!(wrong.replace_file(keys(&[1]), Agreement::Agreed).is_err());
        assert!(
            wrong
                .replace_file(keys(&[1, 9]), Agreement::Agreed)
                .is_err()
        );
        wrong.replace_file(keys(&[1]), Agreement::Outvoted).unwrap();
        assert_eq!(used(&wrong, 0), [1]);
    }

    #[test]
    fn a_start_with_an_old_file_brings_no_replaced_secret_back() {
        let (data, mut own) = (tempfile::tempdir().unwrap(), node(&[1, 2]));
        own.switch(&reports(&[&own]), UnixMillis(0)).unwrap();
        own.unsaved().unwrap()(data.path()).unwrap();
        let mut stale = SecretRotation::load(keys(&[1]), data.path());
        assert_eq!(compared(&stale, &[&[1], &[1]], 0), Agreement::Outvoted);
        let secrets = stale.for_gateway(UnixMillis(0).plus(GRACE));
        assert!(secrets.others.is_empty() && *secrets.current.expose_secret() != [1; 32]);
        stale
            .replace_file(keys(&[1, 2]), Agreement::Outvoted)
            .unwrap();
        assert_eq!(used(&stale, 60), [2]);
    }
}
