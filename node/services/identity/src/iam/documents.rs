//! Validates the policy documents in requests.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::{State, StateVersion, version};
use quorate_services_base::access::conditions::{ineffective_deny, unavailable};
use quorate_services_base::identity::rows::{Entity, EntityKind, ManagedPolicy};
use quorate_services_base::records::Resource as _;

/// Parses and validates a policy from a request. Stored policies are not validated again, because the rules may have changed since.
pub fn parse_policy(document: &str, kind: PolicyKind) -> Result<Policy, Exception> {
    let malformed = |why| Exception::new(Kind::Modeled("MalformedPolicyDocumentException"), why);
    let policy = Policy::parse(document, kind).map_err(|error| malformed(error.to_string()))?;
    ineffective_deny(&policy).map_or(Ok(policy), |why| Err(malformed(why)))
}

/// Issuers that give tokens to anyone, each with the claims other than `sub` that identify a customer.
const SHARED_ISSUERS: [(&str, &str); 5] = [
    (
        "token.actions.githubusercontent.com",
        "repository repository_id repository_owner repository_owner_id workflow_ref job_workflow_ref",
    ),
    (
        "gitlab.com",
        "project_path project_id namespace_path namespace_id",
    ),
    (
        "app.terraform.io",
        "terraform_organization_name terraform_organization_id",
    ),
    ("agent.buildkite.com", "organization_slug"),
    ("accounts.google.com", "email hd"),
];

/// Rejects a trust policy that an older node could not read, and one that trusts every customer of a shared issuer.
pub(super) fn check_federation(state: &State, policy: &Policy) -> Result<(), Exception> {
    for (arn, statement) in policy.federated() {
        version::admit(state, StateVersion::DELIVERY)
            .map_err(|why| Exception::new(Kind::UnsupportedFeature, why.to_string()))?;
        let account = arn.split(':').nth(4).unwrap_or_default();
        if account.len() != 12 || !account.bytes().all(|it| it.is_ascii_digit()) {
            return Err(Exception::new(
                Kind::Modeled("MalformedPolicyDocumentException"),
                format!("Invalid principal in policy: {arn:.255} has no account of 12 digits."),
            ));
        }
        let issuer = arn.split_once(":oidc-provider/").map_or("", |(_, id)| id);
        let is_open = SHARED_ISSUERS
            .iter()
            .filter(|it| it.0 == issuer)
            .any(|(_, claims)| {
                let has_owner = |start: &str| {
                    start
                        .split_once(':')
                        .is_some_and(|(_, owner)| !owner.is_empty())
                };
                !statement.restricts(&format!("{issuer}:sub"), has_owner)
                    && !claims.split(' ').any(|claim| {
                        statement.restricts(&format!("{issuer}:{claim}"), |start| !start.is_empty())
                    })
            });
        if is_open && statement.allows() && statement.has_action("sts:AssumeRoleWithWebIdentity") {
            let text = format!(
                "With {statement}, every user of {issuer} could assume the role. Add a condition on {issuer}:sub that names your organization."
            );
            return Err(Exception::new(
                Kind::Modeled("MalformedPolicyDocumentException"),
                text,
            ));
        }
    }
    Ok(())
}

/// The stored policies that [`parse_policy`] would refuse for a Deny: the name of each, and why.
pub fn with_ineffective_deny(state: &State) -> Vec<(String, String)> {
    let keys: Vec<String> = unavailable().map(str::to_ascii_lowercase).collect();
    let suspects = |kind: &'static str| {
        state.table().resources(kind, "").filter(|row| {
            let text = row.value.body.text().to_ascii_lowercase();
            keys.iter().any(|key| text.contains(key))
        })
    };
    let mut documents = Vec::new();
    for kind in EntityKind::ALL {
        for entity in suspects(kind.row_kind()).filter_map(|row| row.read::<Entity>()) {
            let owner = format!("{} {}", kind.word(), entity.name);
            let inline = entity.inline.into_iter();
            documents
                .extend(inline.map(|(name, text)| {
                    (format!("{name} of {owner}"), text, PolicyKind::Identity)
                }));
            documents.extend(
                entity
                    .trust_policy
                    .map(|text| (format!("trust policy of {owner}"), text, PolicyKind::Trust)),
            );
        }
    }
    for mut policy in suspects(ManagedPolicy::KIND).filter_map(|row| row.read::<ManagedPolicy>()) {
        let version = policy.versions.remove(&policy.default_version);
        documents.extend(version.map(|it| (policy.name, it.document, PolicyKind::Identity)));
    }
    let found = documents.into_iter().filter_map(|(name, text, kind)| {
        Some((name, ineffective_deny(&Policy::parse(&text, kind).ok()?)?))
    });
    found.collect()
}

/// A policy's size as IAM's quotas count it, without white space.
pub(super) fn policy_size(document: &str) -> usize {
    document.chars().filter(|c| !c.is_whitespace()).count()
}
