//! Load balancing in an agent's session. Encodes the load balancers' entries of the endpoint table, and turns the proxy's status
//! into a command. This module does no I/O.

use quorate_core::balancing::{
    Alias, AppProtocol, CheckFailure, IngressInstance, ProxyRole, ProxyStatus, Target, rows,
};
use quorate_core::command::{ProxyReport, TargetVerdict};
use quorate_core::documents::Document;
use quorate_core::ids::{InstanceId, SessionId};
use quorate_core::table::Row;
use quorate_core::{Command, State};
use quorate_proto::agent as wire;
use quorate_proto::agent::table_entry::Value;
use quorate_services::acm::ProxyCertificate;
use quorate_services::keychain::Keychain;

use super::report::cut;

/// Bounds on what one report writes to the log.
const VERDICTS_MAX: usize = 200;
const PROBLEMS_MAX: usize = 200;
const TEXT_MAX_CHARS: usize = 255;
const REASONS: [&str; 3] = [
    "Target.FailedHealthChecks",
    "Target.ResponseCodeMismatch",
    "Target.Timeout",
];

pub(super) fn record(kind: &str, body: &Document) -> Value {
    let json = body.text().to_owned();
    match kind {
        rows::BALANCER => Value::BalancerJson(json),
        rows::LISTENER
            if body
                .read::<quorate_resources::elbv2::Listener>()
                .is_ok_and(|it| it.bind_address.is_some()) =>
        {
            Value::BoundListenerJson(json)
        }
        rows::LISTENER => Value::ListenerJson(json),
        rows::RULE => Value::ListenerRuleJson(json),
        rows::ZONE => Value::HostedZoneJson(json),
        rows::RECORD_SET => Value::RecordSetJson(json),
        _ => Value::TargetGroupJson(json),
    }
}

pub(super) fn certificate(row: &Row, keychain: Option<&Keychain>) -> Value {
    let ProxyCertificate {
        arn,
        names,
        chain_pem,
        key_pem,
        acme_thumbprint,
        acme_tokens,
        not_after_s,
    } = ProxyCertificate::of(row, keychain);
    Value::Certificate(wire::Certificate {
        arn,
        names,
        chain_pem,
        key_pem,
        acme_thumbprint,
        acme_tokens,
        not_after_s,
    })
}

pub(super) fn ingress(one: IngressInstance, site: &str) -> Value {
    Value::Ingress(wire::Ingress {
        instance_id: one.instance.to_string(),
        address: one.address.map_or(0, u32::from),
        is_at_other_site: one.site != site,
        site: one.site,
        is_checker: one.is_checker,
        is_available: one.is_available,
        failed_balancers: one.failed_balancers,
        has_gateway_ports: one.has_gateway_ports,
        contested_ports: one.contested_ports.into_iter().map(u32::from).collect(),
    })
}

pub(super) fn targets(owner: String, targets: Vec<Target>, site: &str) -> Value {
    let targets = targets.into_iter().map(|one| wire::Target {
        group: one.group,
        address: one.address.into(),
        port: one.port.into(),
        is_healthy: one.is_healthy,
        is_suspected: one.is_suspected,
        other_site: one.site.filter(|it| it != site),
        votes: one
            .votes
            .into_iter()
            .map(|(checker, vote)| (checker.to_string(), vote))
            .collect(),
    });
    Value::Targets(wire::Targets {
        owner,
        targets: targets.collect(),
    })
}

pub(super) fn aliases(aliases: Vec<Alias>) -> Value {
    let aliases = aliases.into_iter().map(
        |Alias {
             namespace,
             spec,
             groups,
         }| wire::Alias {
            namespace,
            address: spec.address().into(),
            port: spec.port.into(),
            protocol: match spec.protocol {
                AppProtocol::Tcp => wire::alias::Protocol::Tcp,
                AppProtocol::Http => wire::alias::Protocol::Http,
                AppProtocol::Http2 => wire::alias::Protocol::Http2,
            }
            .into(),
            idle_timeout_s: spec.idle_timeout_s,
            request_timeout_s: spec.request_timeout_s,
            groups: groups
                .into_iter()
                .map(|(group, weight)| (group, weight.into()))
                .collect(),
            name: spec.name,
        },
    );
    Value::Aliases(wire::Aliases {
        aliases: aliases.collect(),
    })
}

/// The command that records a proxy's status. Returns `None` if the status changes nothing, which is the usual case.
pub(super) fn report(
    state: &State,
    (id, session): (InstanceId, SessionId),
    given: wire::ProxyStatus,
) -> Option<Command> {
    let instance = state.instance(&id)?;
    let recorded = instance.proxy.clone().unwrap_or_default();
    let awaited = || {
        state
            .draining_tasks()
            .filter(|task| instance.may_proxy_to(task))
    };
    let problems = given
        .problems
        .iter()
        .filter(|_| recorded.role != ProxyRole::None)
        .take(PROBLEMS_MAX);
    let status = ProxyStatus {
        // The table's drain index decreases when the newest drain ends. The proxy's table never gets older, so keep the highest index.
        drained_through: given
            .drained_through
            .min(state.applied_index())
            .max(recorded.status.drained_through),
        busy: awaited()
            .map(|task| task.id)
            .filter(|task| given.busy.contains(&task.to_string()))
            .collect(),
        problems: problems
            .map(|(key, problem)| (cut(key, TEXT_MAX_CHARS), cut(problem, TEXT_MAX_CHARS)))
            .collect(),
        floating: given
            .floating
            .iter()
            .take(PROBLEMS_MAX)
            .map(|address| (*address).into())
            .collect(),
    };
    let verdicts = given
        .verdicts
        .iter()
        .filter(|_| recorded.role == ProxyRole::Checker)
        .take(VERDICTS_MAX);
    let verdicts: Vec<TargetVerdict> = verdicts.map(verdict).collect();
    let confirms = awaited().any(|task| {
        !instance.has_drained(task)
            && task
                .drain
                .is_some_and(|drain| drain.index <= status.drained_through)
            && !status.busy.contains(&task.id)
    });
    let is_idle = recorded.is_serving && recorded.role == ProxyRole::None && !given.is_serving;
    let needs_delivery = confirms
        || is_idle
        || !verdicts.is_empty()
        || (&status.problems, &status.floating)
            != (&recorded.status.problems, &recorded.status.floating);
    needs_delivery.then(|| {
        Command::ReportProxy(Box::new(ProxyReport {
            instance: id,
            session,
            status,
            is_idle,
            verdicts,
        }))
    })
}

fn verdict(given: &wire::Verdict) -> TargetVerdict {
    let failure = || CheckFailure {
        reason: REASONS
            .into_iter()
            .find(|known| *known == given.reason)
            .unwrap_or(REASONS[0])
            .to_owned(),
        description: cut(&given.description, TEXT_MAX_CHARS),
        is_unreachable: given.is_unreachable,
    };
    TargetVerdict {
        owner: cut(&given.owner, TEXT_MAX_CHARS),
        group: cut(&given.group, TEXT_MAX_CHARS),
        failure: (!given.reason.is_empty()).then(failure),
    }
}
