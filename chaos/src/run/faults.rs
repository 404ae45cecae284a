//! The fault phase of a run, which injects and undoes each fault on schedule.
//!
//! A fault that cannot begin yet is postponed. Meanwhile other faults still end on time, and the run can still be aborted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_judge::history::What;
use serde_json::json;
use tokio::time::Instant;

use super::schedule::{Moment, Schedule};
use super::{INTERRUPTED, POLL_INTERVAL, Run, RunFailure, lock, on_other_thread};
use crate::cluster::{ClusterError, Member, Role, ask};
use crate::inject::{Evidence, Fault, Journal, error_chain, leader};
use crate::plan::Step;

/// How long a fault that targets the leader waits for a leader to be elected.
const ELECTION_LIMIT: Duration = Duration::from_secs(10);

/// The pause before a postponed step is retried. Each attempt queries every node.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The most measurements listed individually. Longer lists are summed, to keep the line readable.
const EVIDENCE_LISTED_MAX: usize = 5;

/// Why a step cannot begin now.
enum Obstacle {
    /// The named nodes are already unavailable, so the step would break the quorum.
    Absent(String),
    /// There is no leader, or every candidate already has a fault.
    NoTarget,
}

impl Run<'_> {
    /// Injects and undoes each fault on schedule. Returns the reason if the run was aborted.
    pub(super) async fn faults(&mut self) -> Option<String> {
        let mut schedule = Schedule::new(&self.plan.steps);
        let begun = Instant::now();
        while let Some((due, moment)) = schedule.next() {
            if self.stop.is_requested() {
                return Some(INTERRUPTED.to_owned());
            }
            if let Some(why) = self.watch.abort() {
                return Some(why);
            }
            let now = begun.elapsed();
            if now < due {
                let length = self.plan.length() + schedule.late();
                self.progress
                    .tick(now, length, self.watch.failing().as_deref());
                self.stop.wait(POLL_INTERVAL.min(due - now)).await;
                continue;
            }
            match moment {
                Moment::End(step) => {
                    self.end(step).await;
                    schedule.ended(step);
                }
                Moment::Begin(step) => match self.begin(step).await {
                    Ok(()) => schedule.begun(now),
                    Err(obstacle) => {
                        let waited = schedule.postpone(now, begun.elapsed() + RETRY_AFTER);
                        if !self.should_continue(step, &obstacle, waited, &mut schedule) {
                            break;
                        }
                    }
                },
            }
        }
        for why in self.watch.intolerable() {
            self.record_failure(&RunFailure::Unwell(why));
        }
        None
    }

    /// Handles a step that has been blocked for `waited`. Returns whether to continue with the plan.
    fn should_continue(
        &self,
        step: usize,
        obstacle: &Obstacle,
        waited: Duration,
        schedule: &mut Schedule,
    ) -> bool {
        let action = &self.plan.steps[step].action;
        let recover_within = self.plan.frame.recover_within;
        match obstacle {
            Obstacle::Absent(absent) if waited > recover_within => {
                self.record_failure(&RunFailure::Unwell(format!(
                    "{absent} did not recover within {recover_within:?}, so {action} would break the quorum"
                )));
                false
            }
            Obstacle::NoTarget if waited > ELECTION_LIMIT => {
                self.record_failure(&RunFailure::NoEffect(format!(
                    "{action} found no target within {ELECTION_LIMIT:?}: there was no leader, or every candidate already had a fault"
                )));
                schedule.skip();
                true
            }
            Obstacle::Absent(_) | Obstacle::NoTarget => true,
        }
    }

    /// If the step would break the quorum now, returns the names of the nodes that are already unavailable.
    async fn quorum_blockers(&self, step: &Step) -> Option<String> {
        if self.plan.frame.allow_quorum_loss || !step.fault.takes_node_away() {
            return None;
        }
        let nodes: Vec<Member> = lock(&self.cluster)
            .members()
            .iter()
            .filter(|member| member.role == Role::Node)
            .cloned()
            .collect();
        let all: Vec<String> = nodes.iter().map(|member| member.name.clone()).collect();
        let mut absent = Vec::new();
        for node in &nodes {
            let health = node
                .addresses
                .as_ref()
                .map(|addresses| addresses.health.clone())
                .unwrap_or_default();
            if !ask(&health, "/readyz")
                .await
                .is_ok_and(|health| health.status == 200)
            {
                absent.push(node.name.clone());
            }
        }
        let leader = all.iter().find(|name| !absent.contains(name)).cloned();
        let aim = step.aim(leader.as_deref(), &all, &absent);
        let more = aim
            .members
            .iter()
            .filter(|name| all.contains(name) && !absent.contains(name))
            .count();
        // In a partition, only the smaller side becomes unavailable.
        let more = more.min(all.len() - more);
        (more > 0 && absent.len() + more > (all.len() - 1) / 2).then(|| absent.join(", "))
    }

    /// Begins a step unless it is blocked. If the injection fails, the fault is recorded as having ended without effect.
    async fn begin(&mut self, index: usize) -> Result<(), Obstacle> {
        let step = self.plan.steps[index].clone();
        if let Some(absent) = self.quorum_blockers(&step).await {
            return Err(Obstacle::Absent(absent));
        }
        let (cluster, injector) = (Arc::clone(&self.cluster), Arc::clone(&self.injector));
        let doing = step.clone();
        let busy: Vec<String> = self
            .underway
            .iter()
            .flat_map(|(_, underway)| underway.aim.members.clone())
            .collect();
        let begun = on_other_thread(move || {
            let mut cluster = lock(&cluster);
            let aim = doing.aim(leader(&cluster).as_deref(), &cluster.names(), &busy);
            if aim.members.is_empty() && doing.fault != Fault::Wait {
                return None;
            }
            let duration = Duration::from_millis(doing.duration_ms);
            let targets = aim.members.clone();
            let outcome = injector.begin(&mut cluster, &doing.action, &doing.fault, aim, duration);
            Some((targets, outcome))
        });
        let (targets, outcome) = begun.await.ok_or(Obstacle::NoTarget)?;
        self.progress
            .say(&format!("{}: {}", targets.join(" "), step.fault));
        let parameters = serde_json::to_value(&step.fault).unwrap_or_default();
        self.recorder.note(What::FaultBegan {
            fault: name(index, &step),
            action: kind(&parameters),
            targets,
            parameters: json!(step.fault.to_string()),
        });
        match outcome {
            Ok(underway) => self.underway.push((index, underway)),
            Err(error) => {
                self.recorder.note(What::FaultEnded {
                    fault: name(index, &step),
                    evidence: None,
                });
                let what = format!("{}: {}", step.action, error_chain(&error));
                self.record_failure(&RunFailure::NoEffect(what));
            }
        }
        Ok(())
    }

    async fn end(&mut self, index: usize) {
        let Some(at) = self.underway.iter().position(|(step, _)| *step == index) else {
            return;
        };
        let (_, underway) = self.underway.remove(at);
        let (cluster, injector) = (Arc::clone(&self.cluster), Arc::clone(&self.injector));
        let id = underway.open.id;
        let outcome = on_other_thread(move || injector.end(&mut lock(&cluster), &underway)).await;
        let step = &self.plan.steps[index];
        let evidence = match outcome {
            Ok(evidence) if evidence.is_empty() && step.fault != Fault::Wait => None,
            Ok(evidence) => Some(format_evidence(&evidence)),
            Err(error) => {
                self.not_ended(id, &step.action, &error);
                None
            }
        };
        if let Some(evidence) = &evidence {
            self.progress
                .say(&format!("{} over: {evidence}", step.action));
        }
        self.recorder.note(What::FaultEnded {
            fault: name(index, step),
            evidence,
        });
    }

    /// Handles an error from ending a fault. A fault that is still in the journal is retried after the last fault, and fails the
    /// run only if that retry fails.
    fn not_ended(&self, id: u64, action: &str, error: &ClusterError) {
        let what = format!("{action}: {}", error_chain(error));
        let open = Journal::of(&self.directory).still_open();
        if open.is_ok_and(|open| open.iter().any(|fault| fault.id == id)) {
            self.progress
                .say(&format!("{what}; undoing the fault will be retried"));
        } else {
            self.record_failure(&RunFailure::NoEffect(what));
        }
    }

    /// Ends all active faults, for example when the run is aborted.
    pub(super) async fn end_all(&mut self) {
        while let Some((index, _)) = self.underway.last() {
            self.end(*index).await;
        }
    }
}

/// The fault's name in the history, unique within the run.
fn name(index: usize, step: &Step) -> String {
    format!("{}-{}", step.action, index + 1)
}

fn kind(fault: &serde_json::Value) -> String {
    fault["kind"].as_str().unwrap_or_default().to_owned()
}

/// Formats a fault's measurements. If there are many, shows only the sum for each measure.
fn format_evidence(evidence: &[Evidence]) -> String {
    let mut lines = Vec::new();
    if evidence.len() <= EVIDENCE_LISTED_MAX {
        let each = evidence
            .iter()
            .map(|proof| format!("{}: {} {}", proof.target, proof.value, proof.measure));
        lines.extend(each);
        return lines.join("; ");
    }
    let mut sums: BTreeMap<&str, (usize, u64)> = BTreeMap::new();
    for proof in evidence {
        let (members, sum) = sums.entry(&proof.measure).or_default();
        *members += 1;
        *sum += proof.value;
    }
    for (measure, (members, sum)) in sums {
        lines.push(format!("{members} members: {sum} {measure} in total"));
    }
    lines.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_proofs_are_summed_up_each_measure_by_itself() {
        let proof = |target: &str, measure: &str, value| Evidence {
            target: target.to_owned(),
            measure: measure.to_owned(),
            value,
        };
        let line = |target| [proof(target, "late", 5), proof(target, "lost", 1)];
        assert_eq!(format_evidence(&line("n1")), "n1: 5 late; n1: 1 lost");
        let all = ["n1", "n2", "n3"].map(line).concat();
        let expected = "3 members: 15 late in total; 3 members: 3 lost in total";
        assert_eq!(format_evidence(&all), expected);
    }
}
