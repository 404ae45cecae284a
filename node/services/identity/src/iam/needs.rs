//! The IAM resources on which IAM's own operations are authorized.

use quorate_aws::arn;
use quorate_services_base::access::{Need, each_named, texts};
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::{EntityKind, ManagedPolicy, last_name};
use quorate_services_base::operation::Operation;
use quorate_services_base::records::Record;
use serde_json::{Map, Value};

use super::request::calling_user;

pub(super) fn of(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    each_named(operation, input, calling_user(cx), |action, text| {
        if operation.name.contains("OpenIDConnectProvider") {
            return super::providers::need(cx, action, text);
        }
        let role = |place: &str| {
            Need::new(
                action.clone(),
                arn::global(cx.arn_scope, "iam", &format!("role{place}")),
            )
        };
        match operation.name {
            "CreateServiceLinkedRole" => {
                let (path, name) =
                    super::service_linked_roles::place(text, texts(input, "CustomSuffix").next());
                return role(&(path + &name));
            }
            "GetServiceLinkedRoleDeletionStatus" => {
                return role(
                    text.trim_start_matches("task")
                        .rsplit_once('/')
                        .unwrap_or_default()
                        .0,
                );
            }
            _ => {}
        }
        let (kind, name) = match operation.resource.split_once('/') {
            Some((word, _)) => (word, text),
            None => (kind_in(text), last_name(text)),
        };
        if kind == "instance-profile"
            && let Ok(profile) = super::instance_profiles::find(cx, name)
        {
            return Need::new(action, profile.data.arn).tagged(Some(&profile.tags));
        }
        let entity = EntityKind::ALL
            .into_iter()
            .find(|one| one.word() == kind)
            .and_then(|kind| kind.get(cx.state, name));
        if let Some(entity) = entity {
            let need = Need::new(action, entity.arn(cx.arn_scope)).tagged(Some(&entity.tags));
            return match entity.kind() {
                EntityKind::Role => need.owned(cx.state, &entity.key),
                EntityKind::User | EntityKind::Group => need,
            };
        }
        if operation.resource.starts_with('{') {
            let policy = Record::<ManagedPolicy>::with_arn(cx.state, cx.arn_scope, text).ok();
            return Need::new(action, text).tagged(policy.as_ref().map(|policy| &policy.tags));
        }
        let path = texts(input, "Path").next().unwrap_or("/");
        Need::new(
            action,
            arn::global(cx.arn_scope, "iam", &format!("{kind}{path}{name}")),
        )
    })
}

/// The resource type in an ARN, such as `user` in `arn:aws:iam::ACCOUNT:user/NAME`.
pub(super) fn kind_in(arn: &str) -> &str {
    arn.split('/')
        .next()
        .and_then(|start| start.rsplit(':').next())
        .unwrap_or_default()
}
