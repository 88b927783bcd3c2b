//! The systems, the loads, and which system supports which load.

use std::str::FromStr;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::data::Text;
use crate::load::{Load, Pace};
use crate::logins::Mix;
use crate::store::Consistency;

/// The measured systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    /// PSP Edge, with clients that ignore the header `PSP-Leader`.
    Psp,
    /// PSP Edge, with clients that follow it.
    PspAtLeaders,
    /// The same, without `Prefer: skip-unchanged` in the saves of logins.
    PspNoSkip,
    /// Like [`Self::Psp`], with the access log on.
    PspAccessLog,
    /// Another program of PSP Edge, with the clients of [`Self::Psp`].
    Baseline,
    /// That program, with the clients of [`Self::PspAtLeaders`].
    BaselineAtLeaders,
    /// etcd.
    Etcd,
    /// NATS JetStream.
    Nats,
    /// Redis.
    Redis,
    /// Valkey.
    Valkey,
    /// PostgreSQL.
    Postgres,
    /// nginx.
    Nginx,
    /// The stand-in for the PSP reference server.
    Reference,
}

/// All systems, PSP Edge first.
pub const SYSTEMS: [System; 13] = [
    System::Psp,
    System::Baseline,
    System::PspAtLeaders,
    System::BaselineAtLeaders,
    System::PspNoSkip,
    System::PspAccessLog,
    System::Etcd,
    System::Nats,
    System::Redis,
    System::Valkey,
    System::Postgres,
    System::Nginx,
    System::Reference,
];

impl System {
    /// Returns the name in arguments and tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Psp => "psp",
            Self::Baseline => "baseline",
            Self::PspAtLeaders => "psp-leaders",
            Self::BaselineAtLeaders => "baseline-leaders",
            Self::PspNoSkip => "psp-no-skip",
            Self::PspAccessLog => "psp-access-log",
            Self::Valkey => "valkey",
            Self::Etcd => "etcd",
            Self::Nats => "nats",
            Self::Redis => "redis",
            Self::Postgres => "postgres",
            Self::Nginx => "nginx",
            Self::Reference => "reference",
        }
    }

    /// Returns the name of the folder in which the system keeps its data.
    pub(super) const fn folder(self) -> &'static str {
        match self {
            Self::Baseline => Self::Psp.name(),
            Self::BaselineAtLeaders => Self::PspAtLeaders.name(),
            _ => self.name(),
        }
    }

    /// Whether the system supports this load.
    #[must_use]
    pub fn supports(self, case: &Case) -> bool {
        match self {
            Self::Psp | Self::Baseline | Self::PspAtLeaders | Self::BaselineAtLeaders => true,
            _ if case.accepts_gzip => false,
            Self::Etcd | Self::Nats => true,
            // These setups have no automatic failover.
            Self::Redis | Self::Postgres => !case.kills(),
            // Valkey has no automatic failover either. Its `WAITAOF` takes up to a second unless another write follows,
            // so a single client needs over ten minutes to store the keys.
            Self::Valkey => !case.kills() && case.clients > 1,
            Self::PspNoSkip | Self::PspAccessLog => case.mix == Some(Mix::Users),
            // It only serves files.
            Self::Nginx => matches!(case.name, "reads-c64" | "loads-64k"),
            // It has only one node.
            Self::Reference => {
                case.rate.is_none() && case.mix.is_none() && case.fresh == Consistency::Linearizable
            }
        }
    }
}

impl FromStr for System {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = SYSTEMS.into_iter().find(|system| system.name() == name);
        let names = SYSTEMS.map(Self::name).join(", ");
        found.ok_or_else(|| format!("{name} is no system: use one of {names}"))
    }
}

impl Serialize for System {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// A load of the comparison.
#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    /// The name in arguments and results.
    pub name: &'static str,
    /// Number of clients.
    pub clients: usize,
    /// Number of reads in 1,000 requests.
    pub reads: u32,
    /// Set if the values are logins.
    pub mix: Option<Mix>,
    /// Whether clients accept compressed responses, as the packages do.
    pub accepts_gzip: bool,
    /// The consistency of reads.
    pub fresh: Consistency,
    /// Size of a value in bytes.
    pub bytes: usize,
    /// Requests per second of an open load. `None` is a closed load.
    pub rate: Option<f64>,
}

impl Case {
    /// Whether the leader is killed during the load.
    #[must_use]
    pub const fn kills(&self) -> bool {
        self.rate.is_some() && self.mix.is_none()
    }
}

const KIB: usize = 1024;

const fn case(name: &'static str, clients: usize, reads: u32, bytes: usize) -> Case {
    Case {
        name,
        clients,
        reads,
        fresh: Consistency::Linearizable,
        bytes,
        rate: None,
        mix: None,
        accepts_gzip: false,
    }
}

/// All loads, in the order in which they run. The order matters: memory is measured after all loads of 4 KiB, and after
/// the loss of a node the cluster gets no further load.
pub const CASES: [Case; 13] = [
    Case {
        mix: Some(Mix::Users),
        accepts_gzip: true,
        ..case("users-gzip", 64, 900, 0)
    },
    Case {
        mix: Some(Mix::Users),
        ..case("users", 64, 900, 0)
    },
    Case {
        mix: Some(Mix::Users),
        rate: Some(1000.0),
        ..case("users-open", 64, 900, 0)
    },
    Case {
        mix: Some(Mix::Even(4 * KIB)),
        ..case("loads-4k", 64, 1000, 0)
    },
    Case {
        mix: Some(Mix::Even(64 * KIB)),
        ..case("loads-64k", 64, 1000, 0)
    },
    Case {
        mix: Some(Mix::Even(64 * KIB)),
        ..case("saves-64k", 64, 0, 0)
    },
    case("writes-c1", 1, 0, 4 * KIB),
    case("writes-c16", 16, 0, 4 * KIB),
    case("writes-c64", 64, 0, 4 * KIB),
    case("reads-c64", 64, 1000, 4 * KIB),
    Case {
        fresh: Consistency::Local,
        ..case("local-c64", 64, 1000, 4 * KIB)
    },
    case("writes-c64-64k", 64, 0, 64 * KIB),
    Case {
        rate: Some(400.0),
        ..case("kill", 8, 0, 4 * KIB)
    },
];

/// The settings of a comparison.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Measured time of a load.
    pub time: Duration,
    /// Warm-up time before each load.
    pub warm_up: Duration,
    /// Number of keys.
    pub keys: usize,
    /// Number of logins in users' work.
    pub logins: usize,
    /// How often a load is repeated if other programs used more than a tenth of a processor.
    pub repeats: u32,
    /// The loads to run.
    pub cases: Vec<Case>,
}

impl Plan {
    /// Returns the description of a load.
    #[must_use]
    pub fn load(&self, case: &Case, round: u32) -> Load {
        Load {
            clients: case.clients,
            pace: case.rate.map_or(Pace::Closed, Pace::Open),
            reads: case.reads,
            consistency: case.fresh,
            keys: match case.mix {
                None => self.keys,
                Some(Mix::Users) => self.logins,
                Some(Mix::Even(_)) => self.keys.div_ceil(10),
            },
            bytes: case.bytes,
            text: Text::Real,
            logins: None,
            warm_up: self.warm_up,
            // Some systems need seconds to elect a new leader.
            time: self.time.mul_f64(if case.kills() { 1.5 } else { 1.0 }),
            seed: u64::from(round),
        }
    }

    /// Returns the time after which a request has failed.
    #[must_use]
    pub const fn limit(case: &Case) -> Duration {
        Duration::from_secs(if case.kills() { 1 } else { 10 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_survive_a_round_trip() {
        for system in SYSTEMS {
            assert_eq!(system.name().parse(), Ok(system));
        }
        assert!("mysql".parse::<System>().is_err());
    }

    #[test]
    fn valkey_gets_no_load_of_a_single_client() {
        let supports = |name| {
            let case = CASES.iter().find(|case| case.name == name);
            System::Valkey.supports(case.expect("a load"))
        };
        assert!(!supports("writes-c1"));
        assert!(supports("writes-c16") && supports("users"));
        assert!(!supports("kill"));
    }

    #[test]
    fn compared_loads_are_supported_by_both_systems() {
        for target in &super::super::table::TARGETS {
            let case = CASES.iter().find(|case| case.name == target.case);
            let case = case.expect("a load");
            assert!(target.peer.supports(case) && System::Psp.supports(case));
        }
    }
}
