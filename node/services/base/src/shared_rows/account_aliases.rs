//! Other account numbers by which clients may name this cluster's resources, such as that of the AWS account that a team has left.

use std::borrow::Cow;

use quorate_core::{ArnScope, State};
use serde_json::Value;

/// The members of requests that refer to a resource, apart from those whose name ends in `Arn` or `Arns`. Any other member may be
/// the caller's own data, and is never rewritten.
#[rustfmt::skip]
const REFERRING_MEMBERS: [&str; 21] = [
    "AlarmActions", "InsufficientDataActions", "KeyId", "Name", "Names", "OKActions", "SecretId", "capacityProvider", "capacityProviders",
    "cluster", "clusters", "containerInstance", "containerInstances", "logGroupIdentifier", "service", "services", "task", "taskDefinition",
    "taskDefinitions", "taskSet", "tasks",
];

/// The account aliases of a cluster.
pub struct AccountAliases<'a> {
    accounts: Vec<String>,
    own: &'a ArnScope,
}

impl<'a> AccountAliases<'a> {
    #[must_use]
    pub fn of(state: &State, own: &'a ArnScope) -> Self {
        let aliases = crate::shared_rows::image_rows::settings(state)
            .data
            .aliases
            .into_iter();
        let is_account = |it: &String| it.len() == 12 && it.bytes().all(|b| b.is_ascii_digit());
        Self {
            accounts: aliases.filter(is_account).collect(),
            own,
        }
    }

    /// The numbers of the aliased accounts.
    #[must_use]
    pub fn accounts(&self) -> &[String] {
        &self.accounts
    }

    /// An ARN of an aliased account, with this cluster's account and region in their place. Any other text is unchanged.
    #[must_use]
    pub fn resolve<'t>(&self, text: &'t str) -> Cow<'t, str> {
        match text.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", "aws", service, region, account, resource]
                if self.accounts.iter().any(|it| it == account) =>
            {
                let region = if matches!(region, "" | "*") {
                    region
                } else {
                    &self.own.region
                };
                format!("arn:aws:{service}:{region}:{}:{resource}", self.own.account).into()
            }
            _ => text.into(),
        }
    }

    /// A policy document in which every ARN is resolved.
    #[must_use]
    pub fn resolve_policy<'t>(&self, document: &'t str) -> Cow<'t, str> {
        if !self.occur_in(document) {
            return document.into();
        }
        // Every string of the document is one of the pieces between its quotation marks.
        let pieces: Vec<_> = document.split('"').map(|it| self.resolve(it)).collect();
        pieces.join("\"").into()
    }

    /// The body of a request to `service` with its references resolved, if that changes it.
    #[must_use]
    pub fn resolve_request(&self, service: &str, body: &[u8]) -> Option<Vec<u8>> {
        let text = str::from_utf8(body).ok().filter(|it| self.occur_in(it))?;
        let mut input = serde_json::from_str(text).ok()?;
        self.resolve_members(service, &mut input, false);
        Some(input.to_string().into_bytes())
    }

    fn occur_in(&self, text: &str) -> bool {
        self.accounts
            .iter()
            .any(|it| text.contains(&format!(":{it}:")))
    }

    fn resolve_members(&self, service: &str, value: &mut Value, is_reference: bool) {
        match value {
            Value::String(text) if is_reference => *text = self.resolve(text).into_owned(),
            Value::Array(items) => items
                .iter_mut()
                .for_each(|it| self.resolve_members(service, it, is_reference)),
            Value::Object(members) => {
                for (name, member) in members {
                    self.resolve_members(service, member, refers(service, name));
                }
            }
            _ => {}
        }
    }
}

/// Outside STS, roles are found by name, and Terraform expects to read back the ARN that it wrote.
fn refers(service: &str, member: &str) -> bool {
    let singular = member.trim_end_matches('s');
    let is_arn = ["Arn", "ARN"].iter().any(|it| singular.ends_with(it)) || singular == "arn";
    let is_role = singular.to_ascii_lowercase().ends_with("rolearn");
    is_arn && (service == "sts" || !is_role) || REFERRING_MEMBERS.contains(&member)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn references_are_resolved_and_data_is_not() {
        let own = ArnScope {
            region: "here-1".into(),
            account: "000000000000".into(),
        };
        let aliases = AccountAliases {
            accounts: vec!["123456789012".into()],
            own: &own,
        };
        let old = "arn:aws:ecs:eu-west-1:123456789012:cluster/a";
        let new = "arn:aws:ecs:here-1:000000000000:cluster/a";
        let other = "arn:aws:ecs:eu-west-1:999999999999:cluster/a";
        let request = |it: &str| json!({"cluster": it, "Targets": [{"Arn": it}], "tasks": [it, other], "taskRoleArn": old, "Value": old});
        let resolved = aliases
            .resolve_request("ecs", request(old).to_string().as_bytes())
            .unwrap();
        assert_eq!(
            serde_json::from_slice::<Value>(&resolved).unwrap(),
            request(new)
        );
        let policy = |it: &str| json!({"Resource": [it, other]}).to_string();
        assert_eq!(aliases.resolve_policy(&policy(old)), policy(new));
    }
}
