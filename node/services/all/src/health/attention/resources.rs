//! Finds the load balancers, schedules, alarms, certificates and policies that need an operator's attention.

use quorate_resources::cloudwatch::{Alarm, AlarmState};
use quorate_services_automation::automation::runs::{self, Run, RunStatus};
use quorate_services_automation::events::rules::{self, Rule};
use quorate_services_automation::scheduler::schedules::{self, Schedule};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Record, Resource as _};
use quorate_services_identity::iam;
use quorate_services_monitoring::autoscaling::queries::tracked_metric;
use quorate_services_monitoring::autoscaling::targets::{ScalableTargetRow, service_of};
use quorate_services_monitoring::cloudwatch;
use quorate_services_network::{acm, elbv2};

use super::{Condition, Item, SubjectKind, expiry, span};

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let balancers = elbv2::impaired(cx).into_iter().map(|(name, reason)| {
        Item::new(
            SubjectKind::LoadBalancer,
            name,
            Condition::problem("Impaired", reason),
        )
    });
    let now_s = (cx.now.0 / 1000).cast_signed();
    let certificates = acm::in_use(cx.state).into_iter().filter_map(|one| {
        let mut condition = expiry(one.validity, now_s)?;
        condition
            .detail
            .extend(one.failure.map(|why| format!(" Its renewal failed: {why}")));
        Some(Item::new(SubjectKind::Certificate, one.name, condition))
    });
    let alarms = Record::list(cx.state, "").filter_map(alarm);
    let policies = iam::documents::with_ineffective_deny(cx.state).into_iter();
    let policies = policies.map(|(name, why)| {
        Item::new(
            SubjectKind::Policy,
            name,
            Condition::problem("Deny not applied", why),
        )
    });
    let file_systems = quorate_services_volumes::efs::with_unenforced_policy(cx.state).into_iter().map(|id| {
        let detail = format!(
            "Quorate cannot enforce the file system's policy. Restrict the share on its server, and then run: aws efs delete-file-system-policy --file-system-id {id}"
        );
        Item::new(SubjectKind::Policy, id, Condition::problem("Policy not applied", detail))
    });
    balancers
        .chain(file_systems)
        .chain(undelivered_logs(cx))
        .chain(policies)
        .chain(certificates)
        .chain(alarms)
        .chain(suspended_policies(cx))
        .chain(failing_schedules(cx))
        .collect()
}

/// Reports an alarm that cannot be evaluated, is firing, or has a failed action.
fn alarm(Record { key, data, .. }: Record<Alarm>) -> Option<Item> {
    // Planning an alarm's expressions fails if they exceed their budget.
    if data.metrics.is_some()
        && let Err(why) = cloudwatch::alarms::plan(&data)
    {
        let detail = format!(
            "The alarm is not evaluated, and keeps its state. {}",
            why.message()
        );
        return Some(Item::new(
            SubjectKind::Alarm,
            key.id,
            Condition::problem("Suspended", detail),
        ));
    }
    // An alarm that only scales a service is in ALARM in normal operation.
    let only_scales = key.id.starts_with("TargetTracking-")
        || !data.alarm_actions.is_empty()
            && data
                .alarm_actions
                .iter()
                .all(|arn| arn.contains(":scalingPolicy:"));
    let failure = cloudwatch::alarm_changes::failed_action(&data);
    let condition = match (
        data.status.state_value == AlarmState::Alarm && !only_scales,
        failure,
    ) {
        (true, None) => Condition::problem("Alarm", &data.status.state_reason),
        (true, Some(failure)) => {
            Condition::problem("Alarm", format!("{} {failure}", data.status.state_reason))
        }
        (false, failure) => Condition::problem("Action failed", failure?),
    };
    Some(Item::new(SubjectKind::Alarm, key.id, condition))
}

/// The services with a scaling policy whose expression is too costly to evaluate.
fn suspended_policies(cx: &Context<'_>) -> Vec<Item> {
    let item = |target: Record<ScalableTargetRow>| {
        let detail = target.data.policies.iter().find_map(|(name, policy)| {
            let tracking = policy.tracking.as_ref().filter(|it| it.custom.is_some())?;
            let why = tracked_metric(tracking, target.id()).err()?;
            Some(format!(
                "The scaling policy {name} is not evaluated. {}",
                why.message()
            ))
        })?;
        let key = &service_of(cx.state, target.id())?.key;
        let condition = Condition::problem("Scaling suspended", detail);
        Some(Item::new(SubjectKind::Service, key.name.as_str(), condition).in_cluster(&key.cluster))
    };
    Record::list(cx.state, "").filter_map(item).collect()
}

/// Enabled schedules and rules whose last finished run did not succeed.
fn failing_schedules(cx: &Context<'_>) -> Vec<Item> {
    let of_schedules = cx.state.table().resources(Schedule::KIND, "");
    let of_rules = Record::<Rule>::list(cx.state, "").filter(|one| one.data.is_enabled());
    let item = |source: String| {
        let mut runs = runs::rows_of(cx.state, &source)
            .into_iter()
            .rev()
            .filter_map(|row| row.read::<Run>());
        let last = runs.find(|run| {
            !matches!(
                run.status,
                RunStatus::Pending | RunStatus::Running | RunStatus::Skipped | RunStatus::Replaced
            )
        })?;
        let (how, at) = match last.status {
            RunStatus::Failed => ("failed", last.ended_at?),
            RunStatus::TimedOut => ("timed out", last.ended_at?),
            RunStatus::Missed => ("was missed", last.scheduled_at),
            _ => return None,
        };
        let detail = format!(
            "Its last run {how} {} ago: {}",
            span(cx.now.since_ms(at)),
            last.reason
        );
        Some(Item::new(
            SubjectKind::Schedule,
            source,
            Condition::problem("Failing", detail),
        ))
    };
    let of_schedules = of_schedules.filter_map(|row| {
        item(schedules::source(&row.key.id))
            .filter(|_| row.read::<Schedule>().is_some_and(|it| it.is_enabled()))
    });
    of_schedules
        .chain(of_rules.filter_map(|one| item(rules::source(one.id()))))
        .collect()
}

/// The balancers whose access logs stay on an ingress machine, because its agent has no S3 endpoint.
fn undelivered_logs(cx: &Context<'_>) -> Vec<Item> {
    let mut ingress = cx.state.ingress_instances();
    let Some(instance) = ingress.find(|it| {
        !it.attributes
            .contains_key(quorate_core::documents::definition::features::S3_CAPABILITY)
    }) else {
        return Vec::new();
    };
    let balancers =
        Record::<quorate_resources::elbv2::LoadBalancer>::list(cx.state, "").map(|it| it.data);
    let logging = balancers.filter(|it| {
        it.attributes.is_on("access_logs.s3.enabled")
            && !it.attributes.text("access_logs.s3.bucket").is_empty()
    });
    let detail = format!(
        "The access log is not delivered to its bucket, because the agent of {} has no s3-endpoint. Set s3-endpoint in agent.toml on each ingress machine.",
        instance.id
    );
    logging
        .map(|it| {
            Item::new(
                SubjectKind::LoadBalancer,
                it.load_balancer_name,
                Condition::warning("Log not delivered", detail.clone()),
            )
        })
        .collect()
}
