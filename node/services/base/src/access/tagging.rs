//! Creating a resource with tags also needs the service's tagging action, on the new resource.

use quorate_aws::arn;
use serde_json::{Map, Value};

use super::{Need, texts};
use crate::context::Context;
use crate::json::{items, text};
use crate::operation::Operation;

/// The tags of a request, wherever its service puts them.
pub(super) fn requested(input: &Map<String, Value>) -> Vec<(String, String)> {
    let nested = specifications(input).iter().filter_map(Value::as_object);
    [input]
        .into_iter()
        .chain(nested)
        .flat_map(crate::tags::requested)
        .collect()
}

/// EC2 has tags for each type of resource that a call creates.
fn specifications(input: &Map<String, Value>) -> &[Value] {
    input.get("TagSpecifications").map_or(&[], items)
}

/// `own` is the first need of the call itself.
pub(crate) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
    own: &Need,
) -> Vec<Need> {
    if operation.name.to_ascii_lowercase().contains("tag") || requested(input).is_empty() {
        return Vec::new();
    }
    let (service, name) = (operation.service, operation.name);
    let Some(tagging) = action(service, name) else {
        return Vec::new();
    };
    if service == "logs" {
        let (own, short) = (
            own.resource.as_str(),
            own.resource.trim_end_matches(":log-stream:"),
        );
        return Need::any_of(&[
            ("logs:TagResource", short),
            ("logs:TagResource", own),
            ("logs:TagLogGroup", own),
        ]);
    }
    let of_type = |kind: &str| arn::regional(cx.arn_scope, service, &format!("{kind}/*"));
    let in_cluster = |kind: &str| {
        let named = texts(input, "cluster").next().unwrap_or_default();
        let cluster = cx.arn_scope.parse_cluster(named);
        of_type(&cluster.map_or_else(|_| kind.to_owned(), |name| format!("{kind}/{name}")))
    };
    let below = |parent, kind| format!("{}/*", own.resource.replacen(parent, kind, 1));
    let created = match (service, name) {
        ("ec2", _) => specifications(input)
            .iter()
            .take(super::LIST_MAX)
            .map(|one| of_type(text(&one["ResourceType"])))
            .collect(),
        ("ecs", "RunTask" | "StartTask") => vec![in_cluster("task")],
        ("ecs", "RegisterContainerInstance") => vec![in_cluster("container-instance")],
        ("elasticloadbalancing", "CreateListener") => vec![below(":loadbalancer/", ":listener/")],
        ("elasticloadbalancing", "CreateRule") => vec![below(":listener/", ":listener-rule/")],
        ("acm", "RequestCertificate") => vec![of_type("certificate")],
        ("kms", _) => vec![of_type("key")],
        ("elasticfilesystem", "CreateFileSystem") => vec![of_type("file-system")],
        ("servicediscovery", _) => vec!["*".to_owned()],
        _ => vec![own.resource.clone()],
    };
    let need = |resource: String| {
        let mut need = Need::new(format!("{service}:{tagging}"), resource)
            .with_key(&format!("{service}:CreateAction"), name);
        if need.resource == own.resource {
            need.keys.extend(&own.keys);
            need.is_absent = own.is_absent;
        } else if let Some(cluster) = own.keys.get("ecs:cluster").next() {
            need.keys.add("ecs:cluster", cluster);
        }
        need
    };
    created.into_iter().map(need).collect()
}

/// The name of the action that tags what `operation` creates.
pub fn action(service: &str, operation: &str) -> Option<&'static str> {
    Some(match (service, operation) {
        // The permission for session tags is in the trust policy of the role.
        ("sts" | "quorate", _) => return None,
        ("route53", _) => "ChangeTagsForResource",
        ("acm", _) => "AddTagsToCertificate",
        ("autoscaling", _) => "CreateOrUpdateTags",
        ("ec2", _) => "CreateTags",
        ("elasticloadbalancing", _) => "AddTags",
        ("iam", "CreatePolicy") => "TagPolicy",
        ("iam", "CreateOpenIDConnectProvider") => "TagOpenIDConnectProvider",
        ("iam", "CreateInstanceProfile") => "TagInstanceProfile",
        ("iam", "CreateRole") => "TagRole",
        ("iam", _) => "TagUser",
        ("ssm", _) => "AddTagsToResource",
        _ => "TagResource",
    })
}
