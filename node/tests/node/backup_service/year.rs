//! 400 days of scheduled backups. Three real schedulers follow a virtual clock, and back up a real node.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use ::backup::schedule::{Coordinator, Job, Scheduler};
use api::backups::BackupRuns;
use environment::config::{Keep, Schedule};
use environment::exit::Problem;
use jiff::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, timeout};

use super::{Place, Site, files, noise};

const NAMES: u32 = 20;

/// The id and the text of each name.
type Logins = BTreeMap<String, (String, String)>;

/// The clock, and the state that a meta group would keep.
#[derive(Default)]
struct Shared {
    now: Cell<Timestamp>,
    state: RefCell<(u64, BackupRuns)>,
}

impl Coordinator for Shared {
    fn now(&self) -> Timestamp {
        self.now.get()
    }

    fn load(&self) -> Result<(u64, BackupRuns), Problem> {
        Ok(self.state.borrow().clone())
    }

    async fn store(&self, version: u64, runs: &BackupRuns) -> Result<bool, Problem> {
        let follows = self.state.borrow().0 + 1 == version;
        if follows {
            self.state.replace((version, runs.clone()));
        }
        Ok(follows)
    }
}

/// A day's saves, deletions, erasures and rotations.
async fn live(
    site: &Site<'_>,
    day: u64,
    dice: &mut StdRng,
    logins: &mut Logins,
    erased: &mut Vec<String>,
) {
    for _ in 0..4 {
        let (name, text) = (
            format!("login-{}", dice.random_range(0..NAMES)),
            noise(20_000),
        );
        match (logins.remove(&name), dice.random_range(0..20)) {
            (Some((id, _)), 0) => {
                site.erase(&id).await;
                erased.push(id);
            }
            (Some((id, _)), 1..8) => site.delete(&id).await,
            _ => drop(logins.insert(name.clone(), (site.save(&name, &text).await, text))),
        }
    }
    if day % 130 == 60 {
        site.cluster.run(&format!(
            "key new-master {}",
            site.cluster.folder().join("secrets/master-key").display()
        ));
        site.cluster.run("key rotate-master");
    }
    if day % 130 == 90 {
        site.cluster.run("key rotate-sealing acme");
    }
}

fn bytes_by_folder(place: &Place) -> BTreeMap<String, u64> {
    let mut bytes = BTreeMap::new();
    for file in files(place.folder.path()) {
        let folder = file
            .strip_prefix(place.folder.path())
            .unwrap()
            .iter()
            .next()
            .unwrap();
        *bytes.entry(folder.display().to_string()).or_default() += file.metadata().unwrap().len();
    }
    bytes
}

async fn assert_restores(site: &Site<'_>, set: &str, logins: &Logins, erased: &[String]) {
    let new = site.successor().await;
    let restored = new.ends(&format!("restore --set {set}"), 0);
    assert_eq!(
        restored["restored"],
        logins
            .values()
            .filter(|(id, _)| !erased.contains(id))
            .count(),
        "{set}"
    );
    for (name, (id, text)) in logins {
        let wanted = if erased.contains(id) { "-" } else { text };
        assert!(
            new.text(&format!("@{name}")).await == wanted,
            "{set}: {name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes: make backups"]
async fn each_kept_set_of_400_days_restores_and_the_place_stops_growing() {
    let (place, shared, mut dice) = (
        Place::folder(),
        Shared::default(),
        StdRng::seed_from_u64(kit::seed()),
    );
    let site = Site::start(&place).await;
    let admin = format!("http://127.0.0.1:{}", site.cluster.port + 100);
    let servers = client::Http::new(
        vec![admin],
        Some(site.cluster.dev_file().operator_key.into()),
    )
    .unwrap();
    let keep = Keep {
        monthly: 6,
        ..Keep::default()
    };
    let start = |node| {
        Scheduler::new(Job {
            node,
            servers: servers.clone(),
            to: place.name.clone(),
            schedule: Schedule::default(),
            keep,
        })
    };
    let (mut nodes, first) = (
        [0, 1, 2].map(start),
        "2030-01-01T03:00:00Z".parse::<Timestamp>().unwrap(),
    );
    let (mut logins, mut erased, mut history) = (Logins::new(), Vec::new(), BTreeMap::new());
    let (mut took, mut kills, mut largest) = (Duration::ZERO, 0, [0; 4]);
    for day in 0..400_u16 {
        live(&site, day.into(), &mut dice, &mut logins, &mut erased).await;
        let (morning, mut runs) = (first + Duration::from_hours(24 * u64::from(day)), 0);
        history.insert(morning.strftime("%Y%m%d").to_string(), logins.clone());
        for turn in 0..60_u8 {
            shared.now.set(morning + Duration::from_mins(turn.into()));
            let node = dice.random_range(0..3_u8);
            let is_killed = turn < 2 && dice.random_ratio(1, 8);
            let (began, lifetime) = (
                Instant::now(),
                if is_killed {
                    took.mul_f64(dice.random())
                } else {
                    kit::LIMIT
                },
            );
            match timeout(lifetime, Box::pin(nodes[usize::from(node)].tick(&shared)))
                .await
                .map(Result::unwrap)
            {
                Err(_killed) => (nodes[usize::from(node)], kills) = (start(node.into()), kills + 1),
                Ok(Some(ended)) => {
                    assert_eq!(
                        [ended.create.error, ended.verify.error, ended.prune.error],
                        [None, None, None],
                        "day {day}"
                    );
                    (took, runs) = (began.elapsed(), runs + 1);
                }
                Ok(None) => {}
            }
        }
        assert_eq!(runs, 1, "day {day}");
        let bytes = bytes_by_folder(&place).values().sum();
        largest[usize::from(day / 100)] = largest[usize::from(day / 100)].max(bytes);
        if day % 100 == 99 {
            println!("day {day}: {:?}", bytes_by_folder(&place));
            site.cluster.dev_node("kill", 0);
            site.cluster.dev_node("start", 0);
            let sets = shared.load().unwrap().1.sets;
            assert!((10..20).contains(&sets.len()), "{sets:?}");
            for kept in sets {
                assert_restores(&site, &kept.set, &history[&kept.set[..8]], &erased).await;
            }
        }
    }
    println!(
        "{kills} kills, {} erasures; most bytes in each 100 days: {largest:?}",
        erased.len()
    );
    assert!(kills > 20 && erased.len() > 20);
    // Only the ledger and the audit logs grow.
    assert!(largest[3] < largest[1].max(largest[2]) * 13 / 10);
}
