//! CreateLimitedUser, a Quorate extension: creates a user with the preset policy of `quorate key create --read-only`,
//! `--deployer` or `--cluster`.

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_operations::admin;
use quorate_operations::admin::Access;
use quorate_operations::admin::CreateLimitedUser;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::identity::presets::{scheduler_role, with_home, without_home};
use quorate_services_base::identity::rows::{EntityKind, PRESET_POLICY};
use quorate_services_base::records::Changes;
use serde_json::json;

use super::entities;

/// Creates the user. Also succeeds if the user already exists with exactly this preset, with or without a home cluster.
pub fn create_user(
    cx: &Context<'_>,
    request: CreateLimitedUser,
    changes: &mut Changes,
) -> Result<admin::CreatedUser, Exception> {
    let cluster = request
        .cluster
        .map(|text| clusters::named(cx, Some(&text)))
        .transpose()?;
    if request.access == Access::Cluster && cluster.is_none() {
        return Err(Exception::invalid_parameter(
            "The access \"cluster\" needs a cluster.",
        ));
    }
    let homeless = without_home(
        request.access,
        cluster.as_ref().map(|name| cx.arn_scope.cluster(name)),
    );
    let document = cluster.as_ref().map_or_else(
        || homeless.clone(),
        |name| with_home(request.access, cx.arn_scope, name),
    );
    let response = admin::CreatedUser {
        user_name: request.user_name.clone(),
    };
    if let Some(user) = EntityKind::User
        .get(cx.state, &request.user_name)
        .map(|it| it.data)
    {
        let has_preset = user
            .inline
            .get(PRESET_POLICY)
            .is_some_and(|it| *it == document || *it == homeless);
        if has_preset
            && user.inline.len() == 1
            && user.attached.is_empty()
            && user.groups.is_empty()
        {
            return Ok(response);
        }
        return Err(Exception::invalid_parameter(format!(
            "The user {} exists with other rights. Choose another name, or change the user's policies with `aws iam`. To add a key with the user's current rights, omit --read-only, --deployer and --cluster.",
            user.name
        )));
    }
    let mut user = entities::new(cx, EntityKind::User, &request.user_name, None)?;
    user.data.inline.insert(PRESET_POLICY.to_owned(), document);
    match &cluster {
        Some(home) => changes.put_owned(&user, home),
        None => changes.put(&user),
    }
    if let Some(home) = cluster.filter(|_| request.access == Access::Cluster) {
        create_scheduler_role(cx, &home, changes)?;
    }
    Ok(response)
}

/// Creates the role of a cluster's schedules, unless it exists. It has the rights of the cluster's keys, so passing it gains nothing.
pub fn create_scheduler_role(
    cx: &Context<'_>,
    cluster: &ClusterName,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let name = scheduler_role(cluster.as_str());
    if EntityKind::Role.get(cx.state, &name).is_some() {
        return Ok(());
    }
    let trust = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "scheduler.amazonaws.com"}});
    let mut role = entities::new(cx, EntityKind::Role, &name, None)?;
    role.data.trust_policy =
        Some(json!({"Version": "2012-10-17", "Statement": [trust]}).to_string());
    role.data.inline.insert(
        PRESET_POLICY.to_owned(),
        with_home(Access::Cluster, cx.arn_scope, cluster),
    );
    changes.put_owned(&role, cluster);
    Ok(())
}
