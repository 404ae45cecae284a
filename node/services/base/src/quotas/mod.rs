//! Quotas limit how many resources of each kind are stored. An administrator can change them.
//!
//! A quota is checked before a write is proposed, so concurrent writes can exceed it by a few.

mod clusters;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::{Command, State};
use quorate_operations::admin;
use quorate_operations::admin::SetQuota;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

pub(crate) use self::clusters::check_count_share;
pub use self::clusters::check_shares;
use crate::context::{Context, Intent};
use crate::records::{Changes, Record, Resource};

/// A service's `desiredCount`, and a scalable target's capacity.
pub(crate) const DESIRED_COUNT: &str = "ecs:desired-count";
/// The size of all blobs together.
pub const BLOB_MIB: &str = "quorate:blob-mib";
/// The size of the resources that one cluster owns.
const CLUSTER_MIB: &str = "quorate:cluster-mib";
/// Stands for each kind of row that has no quota of its own.
const OTHER: &str = "other";
const VALUE_MAX: u64 = 100_000_000;

/// Each quota's name, default value and description. A quota on rows of the generic table is named after their kind.
#[rustfmt::skip]
pub const QUOTAS: &[(&str, usize, &str)] = &[
    ("acm:certificate", 2_500, "Certificates"),
    ("application-autoscaling:scalable-target", 3_000, "Scalable targets. The leader reads the metrics of each target every few seconds"),
    ("autoscaling:group", 500, "Auto Scaling groups"),
    ("autoscaling:launch-configuration", 500, "Launch configurations"),
    ("cloudwatch:alarm", 5_000, "Alarms"),
    ("cloudwatch:dashboard", 500, "Dashboards"),
    ("ec2:dhcp-options", 1_000, "DHCP option sets"),
    ("ec2:egress-only-internet-gateway", 1_000, "Egress-only internet gateways"),
    ("ec2:elastic-ip", 20_000, "Elastic IP addresses"),
    ("ec2:internet-gateway", 20_000, "Internet gateways"),
    ("ec2:key-pair", 1_000, "Key pairs"),
    ("ec2:launch-template", 500, "Launch templates"),
    ("ec2:natgateway", 20_000, "NAT gateways"),
    ("ec2:network-acl", 20_000, "Network ACLs"),
    ("ec2:prefix-list", 500, "Prefix lists"),
    ("ec2:route-table", 20_000, "Route tables"),
    ("ec2:security-group", 20_000, "Security groups"),
    ("ec2:security-group-rule", 20_000, "Rules of all security groups"),
    ("ec2:subnet", 20_000, "Subnets"),
    ("ec2:vpc", 20_000, "VPCs"),
    ("ec2:vpc-endpoint", 2_000, "VPC endpoints"),
    ("ec2:vpc-flow-log", 2_000, "Flow logs"),
    ("ec2:vpc-peering-connection", 1_000, "VPC peering connections"),
    ("ecr:repository", 10_000, "Repositories"),
    ("ecs:account-setting", 100_000, "Account settings of all principals"),
    ("ecs:capacity-provider", 10_000, "Capacity providers"),
    ("ecs:cluster", 10_000, "Clusters"),
    ("ecs:container-instance", 100_000, "Container instances. The quota applies only to RegisterContainerInstance calls. Quorate's agents are limited instead by how often their join token can be used"),
    (DESIRED_COUNT, 100_000, "The desiredCount of one service, and the capacity of a scalable target"),
    ("ecs:service", 50_000, "Services"),
    ("ecs:task", 1_000_000, "Tasks, including stopped tasks that are still stored. RunTask, StartTask, schedules and rules check this quota"),
    ("ecs:task-definition", 200_000, "Revisions of all task definitions. A deregistered revision counts until it is deleted"),
    ("elasticfilesystem:access-point", 10_000, "Access points"),
    ("elasticfilesystem:file-system", 1_000, "File systems"),
    ("elasticloadbalancing:loadbalancer", 200, "Load balancers"),
    ("elasticloadbalancing:targetgroup", 3_000, "Target groups"),
    ("events:api-destination", 3_000, "API destinations"),
    ("events:connection", 3_000, "Connections"),
    ("events:rule", 300, "Rules"),
    ("fis:experiment-template", 500, "Experiment templates"),
    ("iam:access-key", 20_000, "Access keys"),
    ("iam:group", 5_000, "Groups"),
    ("iam:instance-profile", 1_000, "Instance profiles"),
    ("iam:oidc-provider", 100, "OpenID Connect providers"),
    ("iam:policy", 1_500, "Managed policies"),
    ("iam:role", 5_000, "Roles"),
    ("iam:user", 5_000, "Users"),
    ("kms:alias", 10_000, "Aliases of KMS keys"),
    ("kms:key", 2_000, "KMS keys"),
    ("logs:log-group", 100_000, "Log groups"),
    ("logs:metric-filter", 5_000, "Metric filters"),
    ("logs:resource-policy", 100, "Resource policies of CloudWatch Logs"),
    ("quorate:blob", 200_000, "Blobs: the layers and manifests of all images"),
    (BLOB_MIB, 102_400, "The size of all blobs, in MiB"),
    (CLUSTER_MIB, 128, "The size of the task definitions, secrets and other resources that one ECS cluster owns, in MiB. Each item counts for 1 KiB more than its text. A node needs about four times as much memory for them"),
    ("quorate:delivery", 20_000, "Messages that wait for delivery, counted once for each recipient. Alarms and alerts may exceed this quota"),
    ("quorate:recipient", 2_000, "Subscriptions of all topics, and recipients of alerts"),
    ("route53:hostedzone", 500, "Hosted zones"),
    ("route53:record-set", 10_000, "Record sets of all hosted zones. Every container instance keeps a copy of all record sets"),
    ("scheduler:schedule", 50_000, "Schedules"),
    ("scheduler:schedule-group", 500, "Schedule groups"),
    ("secretsmanager:secret", 500_000, "Secrets"),
    ("servicediscovery:namespace", 5_000, "Cloud Map namespaces"),
    ("servicediscovery:service", 5_000, "Cloud Map services"),
    ("sns:topic", 1_000, "Topics"),
    ("ssm:parameter", 100_000, "Parameters"),
    (OTHER, 1_000_000, "Any other kind of resource, such as listeners or registered targets. Each kind is counted separately"),
];

/// A quota that was changed. Its id is the quota's name.
#[derive(Serialize, Deserialize)]
pub struct Changed {
    value: usize,
}

impl Resource for Changed {
    const KIND: &'static str = "quorate:quota";
}

/// The entry of a name or a kind.
fn entry(name: &str) -> &'static (&'static str, usize, &'static str) {
    let own = QUOTAS.iter().find(|(own, ..)| *own == name);
    own.unwrap_or(&QUOTAS[QUOTAS.len() - 1])
}

/// The limit in force.
pub fn limit(state: &State, name: &str) -> usize {
    let (name, default, _) = entry(name);
    Record::<Changed>::get(state, name).map_or(*default, |changed| changed.data.value)
}

fn used(state: &State, name: &str) -> usize {
    // Avoids counting: the state's iterators know their lengths, and some are long.
    fn length(all: &impl Iterator) -> usize {
        all.size_hint().0
    }
    match name {
        "ecs:account-setting" => state.settings_count(),
        "ecs:capacity-provider" => length(&state.providers()),
        "ecs:cluster" => length(&state.clusters()),
        "ecs:container-instance" => length(&state.instances()),
        "ecs:service" => length(&state.services()),
        "ecs:task" => length(&state.tasks()),
        "ecs:task-definition" => length(&state.definitions()),
        "iam:access-key" => length(&state.access_keys()),
        BLOB_MIB => crate::shared_rows::blobs::used_bytes(state).div_ceil(1 << 20) as usize,
        CLUSTER_MIB => clusters::largest_mib(state),
        kind => state.table().count(kind),
    }
}

/// The error that the model of the operations on this kind declares.
fn error_kind(name: &str) -> Kind {
    match name {
        "ecs:capacity-provider" => Kind::LimitExceeded,
        "route53:hostedzone" => Kind::Modeled("TooManyHostedZones"),
        "route53:record-set" => Kind::Modeled("InvalidChangeBatch"),
        "ssm:parameter" => Kind::Modeled("ParameterLimitExceeded"),
        _ if name.starts_with("ecs:") => Kind::Client,
        _ => Kind::LimitExceeded,
    }
}

/// Rejects `count` of something, if that is more than its quota.
fn check_count(state: &State, name: &str, count: usize) -> Result<(), Exception> {
    let (max, (quota, ..)) = (limit(state, name), entry(name));
    if count <= max {
        return Ok(());
    }
    Err(Exception::new(
        error_kind(name),
        format!(
            "This would exceed the quota of {max} for {name}. An administrator can raise it: quorate quota set {quota} NUMBER"
        ),
    ))
}

/// Rejects a service's desired count if it exceeds the quota.
pub fn check_desired(state: &State, count: u64) -> Result<(), Exception> {
    check_count(
        state,
        DESIRED_COUNT,
        usize::try_from(count).unwrap_or(usize::MAX),
    )
}

/// Rejects a write that would exceed a quota. Handlers whose clients expect a different error check their quota earlier.
pub fn check(state: &State, intent: &Intent) -> Result<(), Exception> {
    let add = |name: &str, count: usize| check_count(state, name, used(state, name) + count);
    let desire = |count| check_desired(state, count);
    let command = match intent {
        Intent::Change(command) | Intent::ChangeSome { command, .. } => command,
        Intent::Run { ask, .. } => return clusters::check_tasks(state, &ask.cluster, ask.count),
        Intent::HandOver(_) | Intent::Already(_) => return Ok(()),
    };
    match command {
        Command::CreateCluster { name, .. } if state.cluster(name).is_none() => {
            add("ecs:cluster", 1)
        }
        Command::PutSetting {
            principal,
            name,
            value: Some(_),
        } if state.setting(principal.as_deref(), name).is_none() => add("ecs:account-setting", 1),
        Command::CreateProvider(_) => add("ecs:capacity-provider", 1),
        Command::RegisterInstance(new) if !new.returning => add("ecs:container-instance", 1),
        Command::RegisterDefinition { .. } => add("ecs:task-definition", 1),
        Command::CreateAccessKey(_) => add("iam:access-key", 1),
        Command::CreateService(new) => {
            add("ecs:service", 1).and_then(|()| desire(new.spec.desired_count))
        }
        // A service that is above a lowered quota can still be deployed and scaled in.
        Command::UpdateService(new)
            if state
                .service(&new.key)
                .is_some_and(|old| old.spec.desired_count < new.spec.desired_count) =>
        {
            desire(new.spec.desired_count)
        }
        Command::Transact(transaction) => {
            let keys = transaction.puts.iter().map(|(key, _)| key);
            let mut kinds: Vec<&str> = keys
                .filter(|key| {
                    key.part.is_empty()
                        && key.kind != Changed::KIND
                        && state.table().get(key).is_none()
                })
                .map(|key| key.kind.as_str())
                .collect();
            kinds.sort_unstable();
            kinds
                .chunk_by(|one, other| one == other)
                .try_for_each(|same| add(same[0], same.len()))
        }
        _ => Ok(()),
    }
}

fn shown(state: &State, name: &str, value: usize) -> admin::Quota {
    let (_, default, counts) = entry(name);
    let used = match name {
        DESIRED_COUNT => state.services().map(|one| one.spec.desired_count).max(),
        OTHER => None,
        _ => Some(used(state, name) as u64),
    };
    admin::Quota {
        name: name.to_owned(),
        value,
        default: *default,
        used,
        counts: (*counts).to_owned(),
    }
}

/// Handles DescribeQuotas.
pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::QuotaList, Exception> {
    let each = QUOTAS
        .iter()
        .map(|(name, ..)| shown(cx.state, name, limit(cx.state, name)));
    Ok(admin::QuotaList {
        quotas: each.collect(),
    })
}

/// Handles SetQuota.
pub fn set(
    cx: &Context<'_>,
    request: SetQuota,
    changes: &mut Changes,
) -> Result<admin::QuotaList, Exception> {
    let (name, default, _) = entry(&request.name);
    if *name != request.name {
        return Err(Exception::new(
            Kind::ResourceNotFound,
            format!(
                "There is no quota {:.128}. To list the quotas, run: quorate quota ls",
                request.name
            ),
        ));
    }
    let value = request
        .value
        .map(|value| usize::try_from(value).ok().filter(|_| value <= VALUE_MAX));
    let stored = Record::<Changed>::get(cx.state, name);
    match (value, stored) {
        (Some(None), _) => {
            return Err(Exception::invalid_parameter(format!(
                "A quota can be at most {VALUE_MAX}."
            )));
        }
        (Some(Some(value)), Some(stored)) => changes.put(&stored.replaced(Changed { value })),
        (Some(Some(value)), None) => changes.put(&Record::new(name, Changed { value })),
        (None, stored) => stored.iter().for_each(|stored| changes.delete(stored)),
    }
    Ok(admin::QuotaList {
        quotas: vec![shown(cx.state, name, value.flatten().unwrap_or(*default))],
    })
}
