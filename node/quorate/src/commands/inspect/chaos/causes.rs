//! Finds the settings of a service that explain why it failed a fault.

use std::time::Duration;

use quorate_operations::admin::{ChaosCause, ChaosFault, ChaosVerdict};

use super::plan::FaultKind;
use super::subject::{CheckKind, Subject};

fn cause(code: &str, message: impl Into<String>) -> ChaosCause {
    ChaosCause {
        code: code.to_owned(),
        message: message.into(),
    }
}

/// `subject` is the service just before the fault. `killed` names a container that outlasted its stop timeout.
pub(super) fn find(
    kind: FaultKind,
    fault: &ChaosFault,
    killed: Option<&str>,
    subject: &Subject,
    max_recovery: Duration,
) -> Vec<ChaosCause> {
    let mut causes = Vec::from_iter(killed.map(|name| {
        cause("sigterm-ignored", format!("The container {name} did not exit on SIGTERM, and was killed after its stop timeout. Handle the signal, and use `exec` in a start script."))
    }));
    if fault.verdict == ChaosVerdict::Failed && fault.requests.failed > 0 {
        causes.extend(placement(kind, subject));
        causes.extend(detection(kind, subject, max_recovery));
    }
    causes
}

fn placement(kind: FaultKind, subject: &Subject) -> Option<ChaosCause> {
    let count = subject.replicas.len();
    match (kind, &subject.replicas[..]) {
        (FaultKind::Degrade, _) => None,
        (_, [_]) => Some(cause(
            "one-replica",
            "The service has one replica, so nothing answers while that replica is down. Run at least two.",
        )),
        (FaultKind::Isolate, [first, ..]) if subject.tasks_beside(first) == count => Some(cause(
            "one-machine",
            format!(
                "All {count} replicas run on the machine {}. Add a machine, or change the service's placement so that the replicas spread.",
                first.machine()
            ),
        )),
        _ => None,
    }
}

/// Explains why requests kept going to the faulty task.
fn detection(kind: FaultKind, subject: &Subject, max_recovery: Duration) -> Option<ChaosCause> {
    let (blind, advice) = match kind {
        // A route check notices both faults, and has no timing to configure.
        _ if subject.has_route_check => return None,
        FaultKind::Stop | FaultKind::Degrade => return None,
        FaultKind::Freeze => (
            CheckKind::Tcp,
            "No health check notices a frozen task, which still accepts TCP connections. Add a health check to the container, or an HTTP check to a target group.",
        ),
        FaultKind::Isolate => (
            CheckKind::Container,
            "No health check reaches the tasks over the network, so a task that is cut off stays in use. Put the service behind a load balancer.",
        ),
    };
    let checks = subject.checks.iter().filter(|it| it.kind != blind);
    let Some(fastest) = checks.min_by_key(|it| it.detection) else {
        return Some(cause("no-health-check", advice));
    };
    (fastest.detection > max_recovery).then(|| {
        cause("slow-health-check", format!("The health check of {} needs up to {:?} to notice a failure, but --max-recovery is {max_recovery:?}. Check more often, or allow fewer failed checks.", fastest.owner, fastest.detection))
    })
}
