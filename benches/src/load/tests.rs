//! Tests of the load generator, in virtual time.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use tokio::task::LocalSet;
use tokio::time::sleep;

use super::*;

/// The store's latency, in virtual time.
async fn until_answered() {
    sleep(Duration::from_millis(1)).await;
}

/// A store that answers after a millisecond, except during one stall.
#[derive(Clone)]
struct StallingStore {
    from: Instant,
    to: Instant,
    asked: Rc<Cell<u64>>,
}

impl Store for StallingStore {
    type Connection = Self;

    async fn connect(&self, _client: usize) -> Result<Self, String> {
        Ok(self.clone())
    }
}

impl Connection for StallingStore {
    async fn fill(&mut self, _key: usize, _body: Bytes) -> Result<(), String> {
        Ok(())
    }

    async fn put(&mut self, _key: usize, body: Bytes) -> Result<(), String> {
        assert_eq!(body.len(), 2048);
        self.asked.set(self.asked.get() + 1);
        if Instant::now() >= self.from {
            sleep_until(self.to).await;
        }
        until_answered().await;
        Ok(())
    }

    async fn get(&mut self, _key: usize, _fresh: Consistency) -> Result<(), String> {
        Err("there is nothing to read".to_owned())
    }
}

fn load_of(pace: Pace, reads: u32) -> Load {
    Load {
        clients: 4,
        pace,
        reads,
        consistency: Consistency::Linearizable,
        keys: 10,
        bytes: 2048,
        text: Text::Real,
        logins: None,
        warm_up: Duration::from_secs(1),
        time: Duration::from_secs(5),
        seed: 1,
    }
}

async fn measured(pace: Pace, reads: u32) -> (LoadResult, u64) {
    let begin = Instant::now();
    let store = StallingStore {
        from: begin + Duration::from_secs(3),
        to: begin + Duration::from_secs(4),
        asked: Rc::default(),
    };
    let load = load_of(pace, reads);
    let outcome = LocalSet::new().run_until(run(&store, &load, &[])).await;
    (outcome.expect("it runs"), store.asked.get())
}

#[tokio::test(start_paused = true)]
async fn an_open_load_measures_a_stall_and_a_closed_one_hides_it() {
    let (open, asked) = measured(Pace::Open(1000.0), 0).await;
    // All requests that were due in the five seconds, and in the second before.
    assert_eq!((open.writes.done, asked), (5000, 6000));
    // A fifth of the requests were due during the stall. Those after it had to wait until the backlog was gone.
    assert!(open.writes.millis(0.5) < 3.0);
    let late = open.writes.millis(0.9);
    assert!((400.0..1000.0).contains(&late), "{late}");
    assert!(
        open.longest_gap >= Duration::from_millis(990),
        "{:?}",
        open.longest_gap
    );
    assert!(
        open.longest_client_gap >= open.longest_gap,
        "{:?}",
        open.longest_client_gap
    );
    let (closed, _) = measured(Pace::Closed, 0).await;
    assert!(
        closed.writes.millis(0.99) < 3.0,
        "it asks nothing meanwhile"
    );
    assert!(closed.writes.millis(1.0) > 900.0);
}

#[tokio::test(start_paused = true)]
async fn failures_are_counted_and_reported() {
    let (outcome, _) = measured(Pace::Open(100.0), 1000).await;
    assert_eq!((outcome.reads.done, outcome.reads.failed), (0, 500));
    assert_eq!(outcome.failure.as_deref(), Some("there is nothing to read"));
    assert!(outcome.longest_gap.is_zero(), "nothing was written");
}

/// Two nodes that record which keys were read at them.
#[derive(Default)]
struct RecordingStore {
    node: usize,
    keys: Rc<RefCell<[Vec<usize>; 2]>>,
}

impl Store for RecordingStore {
    type Connection = Self;

    async fn connect(&self, client: usize) -> Result<Self, String> {
        Ok(Self {
            node: client % 2,
            keys: Rc::clone(&self.keys),
        })
    }
}

impl Connection for RecordingStore {
    async fn put(&mut self, _key: usize, _body: Bytes) -> Result<(), String> {
        Err("it only reads".to_owned())
    }

    async fn get(&mut self, key: usize, _fresh: Consistency) -> Result<(), String> {
        self.keys.borrow_mut()[self.node].push(key);
        Ok(())
    }
}

#[tokio::test]
async fn warming_reads_every_key_once_at_each_node() {
    let (store, load) = (RecordingStore::default(), load_of(Pace::Closed, 900));
    warm_caches(&store, &load, 2).await.unwrap();
    for mut keys in store.keys.take() {
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(0..load.keys));
    }
}
