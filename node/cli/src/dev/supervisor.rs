//! Starts all nodes, carries out commands for single nodes, and stops all nodes.
//!
//! One loop waits for the next event: a signal, a command, the end of a process, or readiness. It handles each event
//! without waiting. Work that takes long runs in its own task and returns as an event.

use std::collections::BTreeMap;
use std::process::ExitStatus;
use std::time::Duration;

use api::admin::JoinTokenInput;
use client::Http;
use environment::console;
use environment::dev_file::{DevFile, DevFileNode};
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use environment::signals::Signals;
use rustix::process::Signal;
use secrecy::{ExposeSecret as _, SecretString};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::child::{self, Handle};
use super::control::{Control, Pending};
use super::layout::Layout;
use super::members::members;
use super::node_states::{Action, NodeStates, Phase};
use super::readiness::{Start, until_ready};
use super::relay::Relays;
use super::welcome::{self, ConsoleLinks, Welcome};
use super::{Verb, cluster, message, tenants};
use crate::commands::make_join_token;

/// How long nodes may take to end before they are killed. It is longer than the limits of all steps of their shutdown
/// together.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a command that needs a stopped node waits for the end of a running one. So a script need not wait after a
/// kill.
const DEFER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a join token for a wiped or added node is valid, in minutes.
const TOKEN_MINUTES: u64 = 60;
/// How often the cluster is asked whether it has removed a node that is down.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

/// An event for the loop.
enum Event {
    /// Stop the cluster.
    Stop,
    /// A command has arrived.
    Command(Pending),
    /// A node's process has ended.
    Ended(u16, Option<ExitStatus>),
    /// A node's process, with this number, is ready, or was not in time.
    Ready(u16, u32, Result<(), String>),
    /// The time in which a deferred command waits for the end of its node is over.
    DeferTimeout(u16),
    /// A wiped or added node has got its join token, or could not get one.
    Token(u16, Result<(), String>),
    /// The cluster was asked about a node that had ended as this process.
    Checked { node: u16, pid: u32, is_gone: bool },
    /// The tenants of a new cluster were created, or could not be.
    Tenants(Result<ConsoleLinks, Problem>),
}

struct Supervisor {
    layout: Layout,
    relays: Relays,
    /// The log levels of the nodes.
    log: String,
    /// Settings for all nodes, as in `--set`.
    settings: Vec<String>,
    /// The API key of the cluster's own tenant.
    key: SecretString,
    /// A client with that key, and without servers.
    http: Http,
    slots: NodeStates,
    /// The running processes, by the positions of their nodes.
    handles: Vec<Option<Handle>>,
    /// The running tasks. Each ends with an event.
    waits: JoinSet<Event>,
    /// Commands that wait for the end of their node.
    deferred: Vec<Pending>,
    /// True until all nodes were ready once and the tenants exist.
    booting: bool,
    welcome: Welcome,
}

/// Runs the cluster until a signal stops it.
pub(super) async fn run(
    layout: Layout,
    relays: Relays,
    log: &str,
    settings: Vec<String>,
    demo: bool,
) -> Result<(), Problem> {
    let mut signals = Signals::listen().or_problem(Exit::Failed, || "cannot listen for signals")?;
    let mut control = Control::listen(layout.folder(), relays.links())
        .or_problem(Exit::Config, || "cannot create the control socket")?;
    let count = layout.positions().count();
    let key = cluster::api_key(&layout)?;
    let mut supervisor = Supervisor {
        http: Http::new(Vec::new(), Some(key.clone()))?,
        key,
        log: log.to_owned(),
        settings,
        slots: NodeStates::new(count),
        handles: vec![None; count],
        waits: JoinSet::new(),
        deferred: Vec::new(),
        booting: true,
        welcome: Welcome::Due { demo },
        relays,
        layout,
    };
    let ended = supervisor.serve(&mut signals, &mut control).await;
    supervisor.layout.remove_runtime_files()?;
    supervisor.stop_all().await;
    ended
}

impl Supervisor {
    async fn serve(&mut self, signals: &mut Signals, control: &mut Control) -> Result<(), Problem> {
        for node in self.layout.positions() {
            if cluster::is_wiped(&self.layout, node) {
                console::note(&format!(
                    "the disk of node {node} was wiped: `pspd dev node start {node}` lets the node join again"
                ));
            } else if !self.layout.is_removed(node) && !cluster::is_new(&self.layout, node) {
                self.start(node)?;
            }
        }
        loop {
            match self.next(signals, control).await {
                Event::Stop => return Ok(()),
                event => self.handle(event)?,
            }
        }
    }

    /// Cancel-safe in all its branches.
    async fn next(&mut self, signals: &mut Signals, control: &mut Control) -> Event {
        tokio::select! {
            _ = signals.next() => Event::Stop,
            Some(pending) = control.next() => Event::Command(pending),
            Some(Ok(event)) = self.waits.join_next() => event,
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), Problem> {
        match event {
            Event::Stop => {}
            Event::Command(pending) if self.slots.waits_for_stop(&pending.0) => {
                let node = pending.0.node;
                self.deferred.push(pending);
                self.waits.spawn(async move {
                    sleep(DEFER_TIMEOUT).await;
                    Event::DeferTimeout(node)
                });
            }
            Event::Command(pending) => self.command(pending),
            Event::DeferTimeout(node) => self.resume(node),
            Event::Token(node, Ok(())) => {
                if let Err(problem) = self.start(node) {
                    self.slots.stopped(node, Err(chain(&problem)));
                }
            }
            Event::Token(node, Err(text)) => self.slots.stopped(node, Err(text)),
            Event::Ready(node, pid, result) => {
                if self.slots.ready(node, pid, result) {
                    self.publish()?;
                }
            }
            Event::Ended(node, status) => self.ended(node, status)?,
            Event::Checked { node, pid, is_gone } => self.checked(node, pid, is_gone)?,
            Event::Tenants(made) => {
                self.welcome = Welcome::Ready(made?);
                self.publish()?;
            }
        }
        Ok(())
    }

    /// Creates a tenant for each plan.
    fn make_tenants(&mut self, demo: bool) -> Result<(), Problem> {
        self.welcome = Welcome::Preparing;
        let work = welcome::prepare(&self.layout, self.admin_urls(), demo)?;
        self.waits.spawn(async move { Event::Tenants(work.await) });
        Ok(())
    }

    fn command(&mut self, pending: Pending) {
        let (mut request, reply) = pending;
        if request.verb == Verb::Add {
            match self.add() {
                Ok(node) => request.node = node,
                // Sending fails if the client is gone.
                Err(problem) => return drop(reply.send(Err(chain(&problem)))),
            }
        }
        let action = self.slots.command((request, reply));
        self.act(action);
    }

    /// Prepares a node that is to join, and returns its position. A position whose node failed to join is used again.
    fn add(&mut self) -> Result<u16, Problem> {
        if self.booting {
            return Err(Problem::new(Exit::Unavailable, "the cluster still starts"));
        }
        if self.relays.are_used() {
            let text = "no node can be added with --rtt: the running nodes would reach it without the delay";
            return Err(Problem::new(Exit::Refused, text));
        }
        let is_unused = |node: &u16| {
            cluster::is_new(&self.layout, *node) && self.slots.phase(*node) == Phase::Down
        };
        let node = if let Some(unused) = self.layout.positions().find(is_unused) {
            unused
        } else {
            let node = self.layout.add()?;
            self.slots.add();
            self.handles.push(None);
            node
        };
        cluster::prepare_join(&self.layout, node)?;
        Ok(node)
    }

    /// Handles the commands that waited for the end of a node.
    fn resume(&mut self, node: u16) {
        let (now, later): (Vec<_>, Vec<_>) = self
            .deferred
            .drain(..)
            .partition(|(request, _)| request.node == node);
        self.deferred = later;
        for pending in now {
            self.command(pending);
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::None => {}
            Action::Start(node) if self.layout.is_removed(node) => {
                let text = format!(
                    "the cluster has removed node {node}: `pspd dev node add` lets another one join"
                );
                self.slots.stopped(node, Err(text));
            }
            Action::Start(node) if cluster::must_join(&self.layout, node) => self.fetch_token(node),
            Action::Start(node) => {
                if let Err(problem) = self.start(node) {
                    self.slots.stopped(node, Err(chain(&problem)));
                }
            }
            Action::Stop(node) => self.signal(node, Signal::TERM),
            Action::Kill(node) => self.signal(node, Signal::KILL),
            Action::Wipe(node) => {
                let wiped = cluster::wipe(&self.layout, node);
                let wiped = wiped.map_err(|problem| chain(&problem));
                self.slots.stopped(node, wiped.map(|()| "is wiped"));
            }
        }
    }

    fn signal(&self, node: u16, signal: Signal) {
        if let Some(handle) = &self.handles[usize::from(node)] {
            handle.signal(signal);
        }
    }

    fn start(&mut self, node: u16) -> Result<(), Problem> {
        let failed = || format!("cannot start node {node}");
        cluster::write_config(&self.layout, &self.relays, node, &self.log, &self.settings)?;
        let (handle, started) =
            child::start(&self.layout, node, &self.settings).or_problem(Exit::Failed, failed)?;
        self.slots.started(node, handle.pid);
        let http = self.client();
        let (pid, admin) = (handle.pid, format!("http://{}", self.layout.admin(node)));
        self.handles[usize::from(node)] = Some(handle);
        self.waits
            .spawn(async move { Event::Ended(node, started.wait().await.ok()) });
        // At first, all nodes start together. Later, a node may be the only running one, and need not wait for leaders.
        let start = if self.booting {
            Start::Cluster
        } else {
            Start::Node
        };
        self.waits.spawn(async move {
            let ready = until_ready(&http, &admin, start).await;
            let ready = ready.map_err(|why| format!("node {node} is {why}"));
            Event::Ready(node, pid, ready)
        });
        Ok(())
    }

    fn admin_urls(&self) -> Vec<String> {
        let url = |node| format!("http://{}", self.layout.admin(node));
        self.layout.positions().map(url).collect()
    }

    fn client(&self) -> Http {
        self.http
            .clone()
            .with_servers(self.admin_urls())
            .with_key_for_changes(cluster::operator_key(&self.layout).ok())
    }

    fn fetch_token(&mut self, node: u16) {
        let (http, path) = (self.client(), self.layout.join_token(node));
        self.waits.spawn(async move {
            let request = JoinTokenInput {
                minutes: TOKEN_MINUTES,
                ..JoinTokenInput::default()
            };
            let written = make_join_token(&http, &request).await.and_then(|made| {
                environment::secrets::write_private(&path, made.token.as_bytes())
                    .or_problem(Exit::Failed, || "cannot write the join token")
            });
            Event::Token(node, written.map_err(|problem| chain(&problem)))
        });
    }

    fn ended(&mut self, node: u16, status: Option<ExitStatus>) -> Result<(), Problem> {
        self.handles[usize::from(node)] = None;
        let wanted = self.slots.ended(node, status);
        let how = status.map_or_else(
            || "in an unknown way".to_owned(),
            |status| status.to_string(),
        );
        let log = self.layout.log(node);
        if self.layout.is_removed(node) {
            console::note(&format!(
                "the cluster has removed node {node}, so it has ended"
            ));
        } else if self.booting && !wanted {
            let cause = child::last_error(&log).map(|cause| format!(": {cause}"));
            let cause = cause.unwrap_or_default();
            let text = format!("node {node} ended while it started ({how}){cause}");
            return Err(
                Problem::new(Exit::Failed, text).hint(format!("its log: {}", log.display()))
            );
        } else if !wanted {
            console::note(&format!(
                "node {node} ended ({how}); it stays down until `pspd dev node start {node}`; its log: {}",
                log.display()
            ));
        }
        self.publish()?;
        self.check_removal(node);
        self.resume(node);
        Ok(())
    }

    /// Asks the cluster, after a pause, whether it has removed a node that is down.
    fn check_removal(&mut self, node: u16) {
        let id = cluster::present_id(&self.layout, node);
        let Some(id) = id.filter(|_| !self.layout.is_removed(node)) else {
            return;
        };
        let (http, pid) = (self.client(), self.slots.pid(node));
        self.waits.spawn(async move {
            sleep(REMOVAL_INTERVAL).await;
            let is_gone = members(&http).await.is_some_and(|all| !all.contains(&id));
            Event::Checked { node, pid, is_gone }
        });
    }

    fn checked(&mut self, node: u16, pid: u32, is_gone: bool) -> Result<(), Problem> {
        let is_down = self.slots.phase(node) == Phase::Down && self.slots.pid(node) == pid;
        if !is_down || cluster::must_join(&self.layout, node) {
            return Ok(());
        }
        if is_gone && environment::markers::mark_removed(&self.layout.data(node)).is_ok() {
            return self.publish();
        }
        self.check_removal(node);
        Ok(())
    }

    /// Writes `dev.json` once all nodes are ready or down. The first time, it also prints the message.
    fn publish(&mut self) -> Result<(), Problem> {
        if self.booting && !self.slots.all_ready_or_down() {
            return Ok(());
        }
        let links = match &self.welcome {
            Welcome::Due { demo } => return self.make_tenants(*demo),
            Welcome::Preparing => return Ok(()),
            Welcome::Ready(links) => links,
        };
        let regions = self.layout.regions();
        let node = |(id, pid): (u16, u32)| DevFileNode {
            id,
            pid,
            region: regions[self.layout.region_of(id)].clone(),
            http: format!("http://{}", self.layout.http(id)),
            admin: format!("http://{}", self.layout.admin(id)),
        };
        let record = DevFile {
            api_key: self.key.expose_secret().to_owned(),
            keys: self.keys()?,
            operator_key: cluster::operator_key(&self.layout)?
                .expose_secret()
                .to_owned(),
            nodes: self
                .layout
                .positions()
                .zip(self.slots.pids())
                .filter(|(id, _)| {
                    !self.layout.is_removed(*id) && !cluster::is_new(&self.layout, *id)
                })
                .map(node)
                .collect(),
        };
        let written = record
            .write(&self.layout.record())
            .or_problem(Exit::Failed, || "cannot write dev.json");
        if !self.booting {
            // A full disk must not end running nodes: they serve reads, and accept writes again when there is space.
            if let Err(problem) = written {
                console::note(&format!("{problem}; it is out of date"));
            }
        } else {
            written?;
            self.booting = false;
            let text = message::ready_message(&record, links, self.layout.folder());
            console::line(&text).or_problem(Exit::Failed, || "cannot write to the terminal")?;
        }
        Ok(())
    }

    /// The keys of the tenants, by plan.
    fn keys(&self) -> Result<BTreeMap<String, String>, Problem> {
        let key = |plan: &str| Ok((plan.to_owned(), tenants::key(&self.layout, plan)?.0));
        tenants::PLANS.into_iter().map(key).collect()
    }

    /// Stops all nodes at once, without handing over leaderships. Nodes that take too long are killed.
    async fn stop_all(&mut self) {
        self.signal_all(Signal::QUIT);
        if timeout(STOP_TIMEOUT, self.until_all_ended()).await.is_err() {
            console::note("some nodes did not end in time and are killed");
            self.signal_all(Signal::KILL);
            // The kernel ends them now. Waiting longer would not help.
            drop(timeout(Duration::from_secs(2), self.until_all_ended()).await);
        }
    }

    fn signal_all(&self, signal: Signal) {
        self.layout
            .positions()
            .for_each(|node| self.signal(node, signal));
    }

    async fn until_all_ended(&mut self) {
        while self.slots.any_process() {
            if let Some(Ok(Event::Ended(node, status))) = self.waits.join_next().await
                && self.slots.phase(node) != Phase::Down
            {
                self.slots.ended(node, status);
            }
        }
    }
}
