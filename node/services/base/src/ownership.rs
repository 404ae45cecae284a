//! Which cluster a resource belongs to.
//!
//! A row has its owner in a typed field, and a task definition family has a row for that purpose. The owner of a user or a role is
//! its *home cluster*, which gets what that principal creates. Ownership grants nothing by itself: policies read it from
//! [`OWNER_KEY`].

use std::collections::BTreeSet;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::ids::{ClusterName, Family};
use quorate_core::state::{RegisteredDefinition, ServiceStatus};
use quorate_core::table::{FAMILY, Row, RowKey, RowValue, SECRET, Transaction};
use quorate_core::{Command, State};
use quorate_operations::project::{UPLOADS_PREFIX, repository_part};
use quorate_resources::{Resource as _, cloudmap, ec2, elbv2};

use crate::access::{Need, Subject, check};
use crate::context::{Context, Intent};
use crate::identity::rows::{Entity, EntityKind, last_name};
use crate::records::Record;
use crate::shared_rows::image_rows::Repository;

/// The condition key with the name of the cluster that owns a resource.
pub const OWNER_KEY: &str = "quorate:Owner";
/// The condition key with the clusters whose services use a family or a task role that has no owner.
pub const USED_BY_KEY: &str = "quorate:UsedBy";
/// The kind of the rows of Compose projects.
pub const PROJECT: &str = "quorate:project";
/// The kind of the rows that reserve host names.
pub const HOST_NAME: &str = "quorate:host-name";

/// The kinds of rows that get an owner when they are created. Other rows are shared, such as blobs and locks, or are authorized
/// through a row of these kinds.
const OWNED_KINDS: &[&str] = &[
    HOST_NAME,
    SECRET,
    Repository::KIND,
    cloudmap::Namespace::KIND,
    cloudmap::Service::KIND,
    ec2::SecurityGroup::KIND,
    ec2::Subnet::KIND,
    ec2::Vpc::KIND,
    elbv2::Listener::KIND,
    elbv2::LoadBalancer::KIND,
    elbv2::Rule::KIND,
    elbv2::TargetGroup::KIND,
    quorate_core::documents::definition::privileges::ROLE_KIND,
    quorate_core::monitoring::LOG_GROUP,
    "acm:certificate",
    "application-autoscaling:scalable-target",
    "cloudwatch:alarm",
    "scheduler:schedule",
    "scheduler:schedule-group",
];

/// The cluster that owns the caller's user or role.
pub fn home_cluster(cx: &Context<'_>) -> Option<ClusterName> {
    Subject::of(&cx.for_authorization()).home().cloned()
}

/// The owner of what the call creates.
pub fn of_new(cx: &Context<'_>) -> Option<ClusterName> {
    match &cx.caller.context.owner {
        Some(name) => name.parse().ok(),
        None => home_cluster(cx),
    }
}

pub fn of_row(state: &State, key: &RowKey) -> Option<ClusterName> {
    state.table().owner(key).cloned()
}

pub fn of_family(state: &State, family: &Family) -> Option<ClusterName> {
    of_row(state, &family_key(family))
}

fn family_key(family: &Family) -> RowKey {
    RowKey::new(FAMILY, family.as_str())
}

/// Adds a family's owner to a permission on one of its revisions.
pub fn in_family(state: &State, family: &Family, need: Need) -> Need {
    let mut need = need.owned(state, &family_key(family));
    need.is_absent &= state.definitions_of(family).next().is_none();
    need
}

/// Whether the caller may give any resource to any cluster.
pub fn may_assign(cx: &Context<'_>) -> bool {
    check(cx, Need::new("quorate:AssignOwner", "*")).is_ok()
}

/// The command that gives a row to a cluster. It changes nothing if the row does not exist.
pub fn assign_row(state: &State, key: &RowKey, owner: &ClusterName) -> Command {
    let value = state.table().get(key).map(|row| RowValue {
        owner: Some(owner.clone()),
        ..row.value.clone()
    });
    replace(state, key, value)
}

/// The command that gives a family to a cluster.
pub fn assign_family(state: &State, family: &Family, owner: &ClusterName) -> Command {
    replace(state, &family_key(family), Some(RowValue::owned_by(owner)))
}

fn replace(state: &State, key: &RowKey, value: Option<RowValue>) -> Command {
    Command::Transact(Box::new(Transaction {
        expected: vec![(key.clone(), state.table().get(key).map(|row| row.version))],
        puts: Vec::from_iter(value.map(|it| (key.clone(), it))),
        ..Transaction::default()
    }))
}

/// Rejects a new secret or repository whose name is reserved for a cluster other than the caller's home cluster.
pub fn check_new_names(cx: &Context<'_>, intent: &Intent) -> Result<(), Exception> {
    let Intent::Change(Command::Transact(transaction)) = intent else {
        return Ok(());
    };
    for (key, _) in &transaction.puts {
        if [SECRET, Repository::KIND].contains(&key.kind.as_str())
            && key.part.is_empty()
            && cx.state.table().get(key).is_none()
            && let Some(home) = home_cluster(cx)
            && let Some(prefix) = foreign_prefix(cx.state, &key.id, &home)
        {
            return Err(Exception::new(
                Kind::AccessDenied,
                format!("Names under {prefix}/ are reserved for another cluster."),
            ));
        }
    }
    Ok(())
}

/// The start of `name`, if that is the name of another cluster or the prefix of another cluster's project.
fn foreign_prefix(state: &State, name: &str, home: &ClusterName) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Project {
        cluster: ClusterName,
    }
    let is_form_of = |part: &str, name: &str| name == part || repository_part(name) == part;
    let (first, rest) = name.split_once('/')?;
    if first == "compose" || first == UPLOADS_PREFIX.trim_end_matches('/') {
        let second = rest.split('/').next()?;
        let named = state
            .table()
            .resources(PROJECT, "")
            .filter(|row| is_form_of(second, &row.key.id));
        let is_foreign = named
            .filter_map(Row::read::<Project>)
            .any(|it| it.cluster != *home);
        return is_foreign.then(|| format!("{first}/{second}"));
    }
    // `quorate launch` uses its prefix for all clusters.
    let is_foreign = first != "launch"
        && !is_form_of(first, home.as_str())
        && state
            .clusters()
            .any(|it| is_form_of(first, it.name.as_str()));
    is_foreign.then(|| first.to_owned())
}

/// Gives what a write creates to [its owner](of_new). The parts of a composite command were stamped one by one.
pub fn stamp(cx: &Context<'_>, intent: &mut Intent) {
    match intent {
        Intent::Change(Command::RegisterDefinition { family, owner, .. }) => {
            let is_new = cx.state.definitions_of(family).next().is_none()
                && of_family(cx.state, family).is_none();
            *owner = of_new(cx).filter(|_| is_new);
        }
        Intent::Change(Command::Transact(transaction)) => {
            for (key, value) in &mut transaction.puts {
                let is_ownable = key.part.is_empty() && OWNED_KINDS.contains(&key.kind.as_str());
                if is_ownable && value.owner.is_none() && cx.state.table().get(key).is_none() {
                    value.owner = of_new(cx);
                }
            }
        }
        _ => {}
    }
}

/// Whether the caller has a home cluster, and the resource belongs to another cluster.
pub fn is_foreign(cx: &Context<'_>, need: &Need) -> bool {
    need.owner()
        .is_some_and(|owner| home_cluster(cx).is_some_and(|home| home.as_str() != owner))
}

/// Returns a function that decides whether a list shows an item. A caller with a home cluster needs the permission to describe the
/// item. Other callers see the whole list, as in AWS.
pub fn list_filter<'a>(cx: &Context<'a>) -> impl Fn(&dyn Fn() -> Need) -> bool + use<'a> {
    let cx = cx.for_authorization();
    let sees_all = home_cluster(&cx).is_none();
    move |need| {
        sees_all
            || check(
                &cx,
                Need {
                    is_absent: false,
                    ..need()
                },
            )
            .is_ok()
    }
}

/// Returns a function that decides whether a list shows a family; see [`list_filter`].
pub fn family_filter<'a>(cx: &'a Context<'a>) -> impl Fn(&Family) -> bool + use<'a> {
    let shows = list_filter(cx);
    move |family| {
        shows(&|| {
            let arn = quorate_aws::arn::regional(
                cx.arn_scope,
                "ecs",
                &format!("task-definition/{family}:*"),
            );
            in_family(
                cx.present.unwrap_or(cx.state),
                family,
                Need::new("ecs:DescribeTaskDefinition", arn),
            )
        })
    }
}

/// The user or role that registered a revision, if it has a home cluster.
pub fn team_author(state: &State, definition: &RegisteredDefinition) -> Option<Record<Entity>> {
    let arn = &definition.registered_by;
    let key = match arn.split_once(":assumed-role/") {
        Some((_, session)) => EntityKind::Role.key(session.split('/').next()?),
        None => EntityKind::User.key(last_name(arn)),
    };
    state.table().owner(&key)?;
    Record::at(state, &key)
}

/// The clusters that have a service whose task definition passes `uses`.
pub fn clusters_using(
    state: &State,
    uses: impl Fn(&RegisteredDefinition) -> bool,
) -> BTreeSet<&ClusterName> {
    deployed(state)
        .filter(|(_, it)| uses(it))
        .map(|(cluster, _)| cluster)
        .collect()
}

/// The task definitions of all services' deployments, each with its service's cluster.
pub fn deployed(state: &State) -> impl Iterator<Item = (&ClusterName, &RegisteredDefinition)> {
    let live = state
        .services()
        .filter(|it| it.status != ServiceStatus::Inactive);
    live.flat_map(move |service| {
        let deployments = service.deployments.iter();
        deployments
            .filter_map(move |it| Some((&service.key.cluster, state.definition(&it.definition)?)))
    })
}

/// Adds [`USED_BY_KEY`] to a permission on a resource without an owner.
pub fn add_users(cx: &Context<'_>, need: &mut Need, uses: impl Fn(&RegisteredDefinition) -> bool) {
    // Only policies use the result, and searching all services is slow.
    if need.owner().is_none() && !Subject::of(cx).is_unrestricted() {
        for cluster in clusters_using(cx.state, uses) {
            need.keys.add(USED_BY_KEY, cluster.as_str());
        }
    }
}
