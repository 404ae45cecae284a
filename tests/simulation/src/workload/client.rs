//! A simulated client. It generates random requests, and retries each until the outcome is known or the attempts are used up.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::ids::NodeId;
use quorate_judge::history::{History, What};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::balancer::TargetGroups;
use super::known::Known;
use super::mix::{Mix, pick};
use super::request::{Kind, Request, RequestGenerator};
use crate::api::{Answer, Api, Call, Outcome};
use crate::trace::Trace;

/// The longest pause before a retry. A pause is needed because a call to a stopped node fails immediately.
const TRY_PAUSE_MS: u64 = 300;
/// One in this many requests is accompanied by a burst of concurrent reads.
const READ_BURST_ONE_IN: u32 = 16;
/// The number of reads in a burst.
const BURST_READS: usize = 8;
/// The possible durations of a burst. They approximate the latency of a write between near and between distant nodes, so that the
/// reads overlap each other and the write.
const BURST_DURATIONS_US: [u64; 3] = [4_000, 20_000, 100_000];

/// Runs client `number` until `stop` is cancelled. The same seed and the same responses produce the same requests.
pub async fn client(
    number: u32,
    mix: Mix,
    seed: u64,
    api: Arc<dyn Api>,
    history: History,
    trace: Trace,
    stop: CancellationToken,
) {
    let mut client = Client {
        number,
        mix,
        rng: SmallRng::seed_from_u64(seed),
        known: Known::default(),
        requests: 0,
        groups: None,
        caller: Caller {
            api,
            history,
            trace,
        },
    };
    client.begin(&stop).await;
    while !stop.is_cancelled() {
        let pause = client.mix.pause(&mut client.rng);
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(pause) => {}
        }
        client.next(&stop).await;
    }
}

struct Client {
    number: u32,
    mix: Mix,
    rng: SmallRng,
    known: Known,
    requests: u32,
    groups: Option<TargetGroups>,
    caller: Caller,
}

impl Client {
    /// Client 0 starts by creating the cluster that agents register in.
    async fn begin(&mut self, stop: &CancellationToken) {
        if self.number == 0 {
            let request = Request {
                operation: "CreateCluster",
                body: json!({ "clusterName": "default" }),
                is_idempotent: true,
            };
            self.send_with_retries(request, "first", stop).await;
        }
    }

    async fn next(&mut self, stop: &CancellationToken) {
        self.requests += 1;
        let mark = format!("w{}-{}", self.number, self.requests);
        if self.groups.is_none()
            && self
                .mix
                .services
                .as_ref()
                .is_some_and(|mix| mix.is_balanced)
        {
            let node = *pick(&mut self.rng, &self.caller.api.nodes());
            self.groups = TargetGroups::create(&*self.caller.api, self.number, node).await;
        }
        let Some(mut request) = self.request(&mark) else {
            return;
        };
        self.groups
            .iter()
            .for_each(|groups| groups.attach(&mut request));
        if self.rng.random_ratio(1, READ_BURST_ONE_IN) {
            let burst = self.read_burst(&mark);
            tokio::join!(burst, self.send_with_retries(request, &mark, stop));
        } else {
            self.send_with_retries(request, &mark, stop).await;
        }
    }

    /// Sends the same read to one node several times in quick succession, like many clients that poll for the result of a call.
    fn read_burst(&mut self, mark: &str) -> impl Future<Output = ()> + use<> {
        let request = self.generator(mark).make(Kind::DescribeClusters);
        let node = *pick(&mut self.rng, &self.caller.api.nodes());
        let time_limit = self.mix.time_limit(&mut self.rng);
        let within_us = *pick(&mut self.rng, &BURST_DURATIONS_US);
        let read = request.map(|request| self.call(&request, node, time_limit));
        let reads: Vec<_> = std::iter::repeat_n(read, BURST_READS)
            .flatten()
            .map(|call| (self.rng.random_range(0..=within_us), call))
            .collect();
        let (caller, mark) = (self.caller.clone(), mark.to_owned());
        async move {
            let reads = reads.into_iter().map(async |(after_us, call)| {
                sleep(Duration::from_micros(after_us)).await;
                caller.call(call, &mark).await
            });
            join_all(reads).await;
        }
    }

    fn call(&self, request: &Request, node: NodeId, time_limit: Duration) -> Call {
        Call {
            client: self.number,
            node,
            service: "ecs",
            operation: request.operation,
            body: request.body.clone(),
            time_limit,
        }
    }

    /// Generates the next request. If the plan has services, some requests concern services.
    fn request(&mut self, mark: &str) -> Option<Request> {
        let services = self.mix.services.as_ref();
        let services = services.filter(|one| self.rng.random_ratio(1, one.one_in.max(1)));
        let Some(services) = services else {
            let kind = self.mix.kind(&mut self.rng);
            return self.generator(mark).make(kind).map(Request::with_network);
        };
        let kind = services.kind(&mut self.rng);
        self.generator(mark)
            .make_service_request(kind)
            .map(Request::with_network)
    }

    fn generator<'a>(&'a mut self, mark: &'a str) -> RequestGenerator<'a> {
        RequestGenerator {
            mix: &self.mix,
            rng: &mut self.rng,
            known: &self.known,
            mark,
        }
    }

    /// Retries a request until a response gives its outcome. A request that is not idempotent is sent once, so its outcome may stay unknown.
    async fn send_with_retries(&mut self, request: Request, mark: &str, stop: &CancellationToken) {
        if request.body["clientToken"].is_string() {
            self.known.tokens.add(request.body.clone());
        }
        let tries = if request.is_idempotent {
            self.mix.tries
        } else {
            1
        };
        let nodes = self.caller.api.nodes();
        for _ in 0..tries {
            let node = *pick(&mut self.rng, &nodes);
            let time_limit = self.mix.time_limit(&mut self.rng);
            let call = self.call(&request, node, time_limit);
            let answer = self.caller.call(call, mark).await;
            if let Some(answer) = answer.filter(|answer| answer.status < 500) {
                if answer.status == 200 {
                    let cluster = request.body["cluster"].as_str().unwrap_or("default");
                    self.known.learn(cluster, &answer.body);
                }
                return;
            }
            if stop.is_cancelled() {
                return;
            }
            sleep(Duration::from_millis(
                self.rng.random_range(0..=TRY_PAUSE_MS),
            ))
            .await;
        }
    }
}

/// Calls nodes, and records each call and its outcome in the history and the trace.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) api: Arc<dyn Api>,
    pub(super) history: History,
    pub(super) trace: Trace,
}

impl Caller {
    async fn call(&self, call: Call, mark: &str) -> Option<Answer> {
        let number = self.history.number();
        let begin = What::Invoke {
            call: number,
            client: call.client,
            node: call.node,
            operation: call.operation.to_owned(),
            intent: mark.to_owned(),
            body: call.body.clone(),
        };
        self.history.add(self.trace.now(), begin);
        let (client, node, operation) = (call.client, call.node, call.operation);
        self.trace.note(format_args!(
            "c{client} call {number} at n{node}: {operation} {}",
            call.body
        ));
        let outcome = self.api.call(call).await;
        self.trace
            .note(format_args!("c{client} call {number}: {}", brief(&outcome)));
        let (what, answer) = match outcome {
            Outcome::Answered(answer) => (
                What::Return {
                    call: number,
                    status: answer.status,
                    body: answer.body.clone(),
                    index: None,
                },
                Some(answer),
            ),
            Outcome::NotSent | Outcome::Unknown => (What::Unknown { call: number }, None),
        };
        self.history.add(self.trace.now(), what);
        answer
    }
}

/// Formats an outcome as one line for the trace. Different outcomes give different lines.
fn brief(outcome: &Outcome) -> String {
    match outcome {
        Outcome::NotSent => "not sent".to_owned(),
        Outcome::Unknown => "no answer".to_owned(),
        Outcome::Answered(Answer {
            status: 200, body, ..
        }) => format!("200 {body}"),
        Outcome::Answered(Answer {
            status,
            error,
            body,
        }) => {
            format!(
                "{status} {} {}",
                error.as_deref().unwrap_or_default(),
                body["message"]
            )
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::future::BoxFuture;
    use parking_lot::Mutex;
    use quorate_core::ids::NodeId;
    use serde_json::Value;

    use super::*;
    use quorate_judge::history::{Outcome as Known, calls};

    /// Fails the first call of each token, and then answers.
    #[derive(Default)]
    struct Flaky(Mutex<Vec<Value>>);

    impl Api for Flaky {
        fn nodes(&self) -> Vec<NodeId> {
            (1..=3).map(NodeId).collect()
        }

        fn call(&self, call: Call) -> BoxFuture<'_, Outcome> {
            Box::pin(async move {
                sleep(Duration::from_millis(5)).await;
                let mut seen = self.0.lock();
                if !seen.contains(&call.body) {
                    seen.push(call.body);
                    return Outcome::Unknown;
                }
                Outcome::Answered(Answer {
                    status: 200,
                    error: None,
                    body: json!({ "taskArns": ["arn:aws:ecs:r:1:task/default/1"] }),
                })
            })
        }
    }

    async fn run(seed: u64) -> History {
        let (history, stop) = (History::default(), CancellationToken::new());
        let mut mix = Mix::draw(&mut SmallRng::seed_from_u64(1));
        mix.tries = 3;
        let api: Arc<dyn Api> = Arc::new(Flaky::default());
        let trace = Trace::begin(false);
        let running = tokio::spawn(client(
            0,
            mix,
            seed,
            api,
            history.clone(),
            trace,
            stop.clone(),
        ));
        sleep(Duration::from_secs(20)).await;
        stop.cancel();
        running.await.unwrap();
        history
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_tried_again_with_the_same_token_under_the_same_request() {
        let calls = calls(&run(7).await.events());
        let with_token: Vec<_> = calls
            .iter()
            .filter(|call| !call.text("clientToken").is_empty())
            .collect();
        let lost = with_token
            .iter()
            .find(|call| call.outcome == Known::Unknown)
            .unwrap();
        let again = with_token
            .iter()
            .find(|call| call.id > lost.id && call.intent == lost.intent)
            .unwrap();
        assert_eq!(again.body, lost.body);
        assert!(calls.iter().all(
            |call| call.operation != "RegisterTaskDefinition" || call.outcome == Known::Unknown
        ));
    }

    #[tokio::test(start_paused = true)]
    async fn equal_seeds_are_equal_clients() {
        assert_eq!(run(7).await.events(), run(7).await.events());
        assert_ne!(run(7).await.events(), run(8).await.events());
    }
}
