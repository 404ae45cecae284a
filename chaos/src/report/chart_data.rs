//! Aggregates a history, in a single pass, into the intervals and time series that the HTML report shows.

use std::collections::{BTreeMap, HashMap};

use quorate_judge::Verdict;
use quorate_judge::history::{Call, ContainerNow, Event, Phase, What};

use super::around::NearbyEvents;

/// The target number of time buckets in the call and latency charts.
const BUCKETS: u64 = 240;

/// The data for the HTML report. Times are microseconds since the run began, and `u64::MAX` marks an interval that never ended.
pub(super) struct ChartData {
    pub(super) length_us: u64,
    pub(super) phases: Vec<(u64, Phase)>,
    pub(super) faults: Vec<Fault>,
    /// The periods of leadership, according to each node's own log output.
    pub(super) leader_terms: Vec<LeaderTerm>,
    /// The intervals in which each member was down, by member name.
    pub(super) down: BTreeMap<String, Vec<(u64, u64)>>,
    /// For each host, a series of `(time, running containers)`.
    pub(super) containers: BTreeMap<u32, Vec<(u64, u32)>>,
    pub(super) buckets: Vec<Bucket>,
    pub(super) bucket_us: u64,
    /// A series of `(time, desired tasks, running tasks)`, summed over all services.
    pub(super) services: Vec<(u64, u64, u64)>,
    pub(super) around: NearbyEvents,
    /// The latencies of all successful calls, sorted.
    pub(super) latencies_us: Vec<u32>,
    open: HashMap<u64, Call>,
    living: BTreeMap<String, u32>,
    /// The latest `(log index, desired count, running count)` of each service.
    service_counts: BTreeMap<String, (u64, u64, u64)>,
}

/// An injected fault and the interval in which it was active.
pub(super) struct Fault {
    pub(super) name: String,
    pub(super) action: String,
    pub(super) targets: Vec<String>,
    pub(super) parameters: String,
    pub(super) from_us: u64,
    pub(super) to_us: u64,
    pub(super) evidence: Option<String>,
}

/// An interval in which a node was the leader.
pub(super) struct LeaderTerm {
    pub(super) node: u64,
    pub(super) term: u64,
    pub(super) from_us: u64,
    pub(super) to_us: u64,
}

/// The calls that ended within one time bucket.
#[derive(Clone, Default)]
pub(super) struct Bucket {
    pub(super) succeeded: u32,
    pub(super) refused: u32,
    /// Calls that got a server error or no response, or could not connect.
    pub(super) failed: u32,
    latencies_us: Vec<u32>,
    pub(super) p50_us: u32,
    pub(super) p99_us: u32,
}

impl ChartData {
    /// Creates empty chart data, sized for the run's duration.
    pub(super) fn new(verdict: &Verdict) -> Self {
        let length_us = ((verdict.lasted_s * 1e6) as u64).max(1);
        let bucket_us = length_us.div_ceil(BUCKETS).max(250_000);
        let count = usize::try_from(length_us / bucket_us + 1).unwrap_or(1);
        Self {
            length_us,
            phases: Vec::new(),
            faults: Vec::new(),
            leader_terms: Vec::new(),
            down: BTreeMap::new(),
            containers: BTreeMap::new(),
            buckets: vec![Bucket::default(); count],
            bucket_us,
            services: Vec::new(),
            around: NearbyEvents::of(verdict.first_broken()),
            latencies_us: Vec::new(),
            open: HashMap::new(),
            living: BTreeMap::new(),
            service_counts: BTreeMap::new(),
        }
    }

    /// Adds the next event of the history.
    pub(super) fn take(&mut self, event: Event) {
        self.around.take(&event);
        let at_us = event.at_us;
        match event.what {
            What::Phase { phase } => self.phases.push((at_us, phase)),
            What::FaultBegan {
                fault,
                action,
                targets,
                parameters,
            } => self.faults.push(Fault {
                name: fault,
                action,
                targets,
                parameters: plain(&parameters),
                from_us: at_us,
                to_us: u64::MAX,
                evidence: None,
            }),
            What::FaultEnded { fault, evidence } => {
                let begun = self.faults.iter_mut().rev();
                if let Some(known) = begun.into_iter().find(|one| one.name == fault) {
                    (known.to_us, known.evidence) = (at_us, evidence);
                }
            }
            What::Leads { node, term, leader } => {
                self.end_leader_term(node.0, at_us);
                if leader == Some(node) {
                    self.leader_terms.push(LeaderTerm {
                        node: node.0,
                        term,
                        from_us: at_us,
                        to_us: u64::MAX,
                    });
                }
            }
            What::NodeDown { node } => {
                self.end_leader_term(node.0, at_us);
                self.go_down(format!("n{node}"), at_us);
            }
            What::AgentDown { host } => self.go_down(format!("a{host}"), at_us),
            What::NodeUp { node } => self.come_up(&format!("n{node}"), at_us),
            What::AgentUp { host } => self.come_up(&format!("a{host}"), at_us),
            What::Container { host, id, now, .. } => self.take_container(at_us, host, id, &now),
            What::Invoke { .. } => {
                let call = Call::begun(&event);
                self.open.extend(call.map(|call| (call.id, call)));
            }
            What::Return {
                call,
                status,
                body,
                index,
            } => {
                if let Some(mut call) = self.open.remove(&call) {
                    call.end(at_us, status, body, index);
                    self.take_answer(&call, status);
                }
            }
            What::Unknown { call } | What::NotSent { call } => {
                self.open.remove(&call);
                self.bucket(at_us).failed += 1;
            }
            What::Run { .. }
            | What::Note { .. }
            | What::NodeSaid(_)
            | What::Cloned { .. }
            | What::Healed => {}
        }
    }

    /// Computes the latency percentiles. Call this after the last event.
    pub(super) fn finish(mut self) -> Self {
        for bucket in &mut self.buckets {
            bucket.latencies_us.sort_unstable();
            bucket.p50_us = quantile(&bucket.latencies_us, 50);
            bucket.p99_us = quantile(&bucket.latencies_us, 99);
            self.latencies_us.append(&mut bucket.latencies_us);
        }
        self.latencies_us.sort_unstable();
        self
    }

    fn bucket(&mut self, at_us: u64) -> &mut Bucket {
        let last = self.buckets.len() - 1;
        let place = usize::try_from(at_us / self.bucket_us).unwrap_or(last);
        &mut self.buckets[place.min(last)]
    }

    fn end_leader_term(&mut self, node: u64, at_us: u64) {
        let mut open = self
            .leader_terms
            .iter_mut()
            .filter(|one| one.to_us == u64::MAX);
        if let Some(leader_term) = open.find(|one| one.node == node) {
            leader_term.to_us = at_us;
        }
    }

    fn go_down(&mut self, member: String, at_us: u64) {
        let spans = self.down.entry(member).or_default();
        spans.push((at_us, u64::MAX));
    }

    fn come_up(&mut self, member: &str, at_us: u64) {
        let last = self.down.get_mut(member).and_then(|spans| spans.last_mut());
        if let Some(span) = last {
            span.1 = span.1.min(at_us);
        }
    }

    fn take_container(&mut self, at_us: u64, host: u32, id: String, now: &ContainerNow) {
        match now {
            ContainerNow::Started => {
                self.living.insert(id, host);
            }
            ContainerNow::Ended { .. } | ContainerNow::Removed => {
                if self.living.remove(&id).is_none() {
                    return;
                }
            }
        }
        let count = self.living.values().filter(|of| **of == host).count();
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.containers
            .entry(host)
            .or_default()
            .push((at_us, count));
    }

    fn take_answer(&mut self, call: &Call, status: u16) {
        let took_us = u32::try_from(call.ended_us - call.invoked_us).unwrap_or(u32::MAX);
        let bucket = self.bucket(call.ended_us);
        match status {
            200 => {
                bucket.succeeded += 1;
                bucket.latencies_us.push(took_us);
            }
            400..500 => bucket.refused += 1,
            _ => bucket.failed += 1,
        }
        if call.operation == "DescribeServices" {
            self.take_services(call);
        }
    }

    fn take_services(&mut self, call: &Call) {
        let Some(output) = call.output() else {
            return;
        };
        // Older nodes do not report a log index, so their responses are used in arrival order.
        let index = call.index.unwrap_or_default();
        for service in output["services"].as_array().into_iter().flatten() {
            let count = |member: &str| service[member].as_u64().unwrap_or_default();
            let name = service["serviceName"].as_str().unwrap_or_default();
            let known = self.service_counts.entry(name.to_owned()).or_default();
            if index >= known.0 {
                *known = (index, count("desiredCount"), count("runningCount"));
            }
        }
        let sum =
            |of: fn(&(u64, u64, u64)) -> u64| self.service_counts.values().map(of).sum::<u64>();
        let now = (sum(|one| one.1), sum(|one| one.2));
        let last = self
            .services
            .last()
            .map(|(_, desired, running)| (*desired, *running));
        if last != Some(now) {
            self.services.push((call.ended_us, now.0, now.1));
        }
    }
}

/// The nearest-rank percentile of a sorted list, or 0 if the list is empty.
pub(super) fn quantile(sorted: &[u32], percent: usize) -> u32 {
    let place = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(place).copied().unwrap_or_default()
}

/// Formats a fault's parameters for display.
fn plain(parameters: &serde_json::Value) -> String {
    match parameters {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::ids::NodeId;
    use quorate_judge::Checker;

    use super::*;

    #[test]
    fn quantiles_are_those_of_the_sorted_list() {
        let hundred: Vec<u32> = (1..=100).collect();
        assert_eq!((quantile(&hundred, 50), quantile(&hundred, 99)), (50, 99));
        assert_eq!((quantile(&[7], 99), quantile(&[], 50)), (7, 0));
    }

    #[test]
    fn leadership_ends_with_a_leader_change_or_an_exit() {
        let mut chart_data = ChartData::new(&Checker::default().close());
        let node = NodeId(1);
        let leads = |leader| What::Leads {
            node,
            term: 3,
            leader,
        };
        for (at_us, what) in (1..).zip([
            leads(Some(node)),
            leads(None),
            leads(Some(node)),
            What::NodeDown { node },
            What::NodeUp { node },
        ]) {
            chart_data.take(Event { at_us, what });
        }
        let leader_terms: Vec<_> = chart_data
            .leader_terms
            .iter()
            .map(|one| (one.from_us, one.to_us))
            .collect();
        assert_eq!(leader_terms, [(1, 2), (3, 4)]);
        assert_eq!(chart_data.down["n1"], [(4, 5)]);
    }
}
