//! Decides which servers get a request, and which of their responses counts.
//!
//! Attempts overlap only at gateways, and only for reads and for writes with an `Idempotency-Key`.

use std::sync::Arc;
use std::time::Duration;

use environment::exit::{Exit, Problem};
use reqwest::Response;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Answer, Call, Http, REQUEST_TIMEOUT, STREAM_TIMEOUT};
use crate::endpoints::Endpoints;
use crate::race::{Race, Reply};

/// The silence after which another gateway is tried.
const RACE_DELAY: Duration = Duration::from_secs(1);
/// A body gets the time that it takes at 1 Mbit/s on top, so that two uploads do not compete.
const UPLOAD_TIME_PER_BYTE: Duration = Duration::from_micros(8);

impl Http {
    /// The same client for gateways. It begins at the best one, and does not wait long for a silent one. With
    /// `discovers`, it also uses the cluster's public addresses.
    pub fn for_gateways(self, discovers: bool) -> Self {
        let endpoints = Endpoints::new(self.servers.clone(), discovers);
        Self {
            endpoints: Some(Arc::new(watch::Sender::new(endpoints))),
            ..self
        }
    }

    /// Tries each server once. An error with `final_code` ends the tries. Admin listeners are tried from the one at
    /// `first`.
    pub(super) async fn exchange_from(
        &self,
        first: usize,
        call: &Call<'_>,
        final_code: Option<&str>,
    ) -> Result<Answer, Problem> {
        let is_write = !call.method.is_safe();
        let mut race = Race::new(self.order(first), self.race_delay(call));
        let mut failures = Failures::default();
        let request = |server: &str, is_repeat: bool| {
            self.count_write(call);
            if is_write && is_repeat {
                self.request(server, &call.clone().strict())
            } else {
                self.request(server, call)
            }
        };
        while let Some(reply) = race.next_reply(&request).await {
            self.learn(&reply, &mut race);
            let answered = reply.sent.is_ok();
            let needs_key = race.has_overlapped() && !reply.is_repeat;
            let needs_key = needs_key && reply.sent.as_ref().is_ok_and(is_skipped);
            let outcome = self.settle(&reply.server, call, reply.sent).await;
            let problem = match self.note(&reply.server, reply.is_repeat, outcome) {
                // A skipped write leaves its key unused, so another attempt could still undo a later write.
                Ok(_) if needs_key => {
                    race.again(reply.server);
                    continue;
                }
                Ok(answer) => return Ok(answer),
                Err(problem) => problem,
            };
            let is_final = problem.exit() != Exit::Unavailable
                || final_code.is_some_and(|code| problem.has_code(code));
            if is_final && !(is_write && race.has_overlapped()) {
                return Err(problem);
            }
            if !is_outage(&problem) {
                // Another attempt may be about to report that it was applied.
                race.close();
            }
            failures.add(problem, answered);
        }
        Err(failures.into_problem())
    }

    /// Streams the answer of the first server that serves the request.
    pub async fn stream_any(&self, call: &Call<'_>) -> Result<Response, Problem> {
        let mut last = Problem::new(Exit::Unavailable, "no server has answered");
        let mut race = Race::new(self.order(0), self.race_delay(call));
        let request = |server: &str, _: bool| self.request(server, call).timeout(STREAM_TIMEOUT);
        while let Ok(Some(reply)) = timeout(REQUEST_TIMEOUT, race.next_reply(&request)).await {
            self.learn(&reply, &mut race);
            let opened = timeout(REQUEST_TIMEOUT, self.open(&reply.server, reply.sent)).await;
            let Ok(opened) = opened else { continue };
            match self.note(&reply.server, reply.is_repeat, opened) {
                Err(problem) if is_outage(&problem) => last = problem.with_exit(Exit::Unavailable),
                ended => return ended,
            }
        }
        Err(last)
    }

    fn order(&self, first: usize) -> Vec<String> {
        let Some(endpoints) = &self.endpoints else {
            let servers = self.servers.iter().cycle().skip(first);
            return servers.take(self.servers.len()).cloned().collect();
        };
        endpoints.send_modify(|endpoints| endpoints.probe(&self.client));
        endpoints.borrow().order()
    }

    fn race_delay(&self, call: &Call<'_>) -> Option<Duration> {
        let has_key = call
            .headers
            .iter()
            .any(|(name, _)| *name == "idempotency-key");
        let upload = UPLOAD_TIME_PER_BYTE * u32::try_from(call.body.len()).ok()?;
        (self.endpoints.is_some() && (has_key || call.method.is_safe()))
            .then_some(RACE_DELAY + upload)
    }

    /// Takes the cluster's addresses from a response. The request that asked for them can already use them.
    fn learn(&self, reply: &Reply, race: &mut Race) {
        if let (Some(endpoints), Ok(response)) = (&self.endpoints, &reply.sent)
            && let Some(list) = response.headers().get("psp-endpoints")
            && let Ok(list) = list.to_str()
        {
            let is_usable = |url: &str| self.proxy.check(&[url.to_owned()]).is_ok();
            endpoints.send_modify(|endpoints| endpoints.learn(list, is_usable));
            race.offer(endpoints.borrow().order());
        }
    }

    /// Remembers whether a gateway has served. A refusal from a proxy counts as an outage if its address was discovered,
    /// or if an earlier attempt may still succeed.
    fn note<T>(
        &self,
        server: &str,
        is_repeat: bool,
        outcome: Result<T, Problem>,
    ) -> Result<T, Problem> {
        let is_given = self.servers.iter().any(|given| given == server);
        let outcome = outcome.map_err(|problem| match problem.exit() {
            Exit::NotFound | Exit::Refused
                if (is_repeat || !is_given) && !problem.is_from_server() =>
            {
                problem.with_exit(Exit::Unavailable)
            }
            _ => problem,
        });
        if let Some(endpoints) = &self.endpoints {
            let has_served = !outcome.as_ref().is_err_and(is_outage);
            endpoints.send_modify(|endpoints| endpoints.note(server, has_served));
        }
        outcome
    }
}

const fn is_outage(problem: &Problem) -> bool {
    matches!(problem.exit(), Exit::Unavailable | Exit::Unknown)
}

fn is_skipped(response: &Response) -> bool {
    let mut applied = response.headers().get_all("preference-applied").iter();
    applied.any(|value| {
        value
            .to_str()
            .is_ok_and(|text| text.contains("skip-unchanged"))
    })
}

/// How much a failure tells the user, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    Silence,
    Unavailable,
    Unknown,
    Refusal,
}

/// The most telling failure of a request's attempts.
#[derive(Default)]
struct Failures(Option<(Weight, Problem)>);

impl Failures {
    fn add(&mut self, problem: Problem, answered: bool) {
        let weight = match problem.exit() {
            Exit::Unavailable if answered => Weight::Unavailable,
            Exit::Unavailable => Weight::Silence,
            Exit::Unknown => Weight::Unknown,
            _ => Weight::Refusal,
        };
        if self.0.as_ref().is_none_or(|(known, _)| *known <= weight) {
            self.0 = Some((weight, problem));
        }
    }

    fn into_problem(self) -> Problem {
        match self.0 {
            Some((Weight::Silence, problem)) if problem.advice().is_none() => {
                problem.hint("is the cluster running? `pspd cluster status` shows which nodes are")
            }
            Some((_, problem)) => problem,
            None => Problem::new(Exit::Unavailable, "no server was named"),
        }
    }
}
