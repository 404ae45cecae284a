//! Validates the policy documents in requests.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{GOOGLE, Policy, PolicyKind};
use quorate_core::State;
use quorate_services_base::access::conditions::{ineffective_deny, unavailable};
use quorate_services_base::identity::provider::Provider;
use quorate_services_base::identity::rows::{Entity, EntityKind, ManagedPolicy};
use quorate_services_base::records::{Record, Resource as _};

use crate::sts::guard;

fn malformed(why: String) -> Exception {
    Exception::new(Kind::Modeled("MalformedPolicyDocumentException"), why)
}

/// Parses and validates a policy from a request. Stored policies are not validated again, because the rules may have changed since.
pub fn parse_policy(document: &str, kind: PolicyKind) -> Result<Policy, Exception> {
    let policy = Policy::parse(document, kind).map_err(|error| malformed(error.to_string()))?;
    ineffective_deny(&policy).map_or(Ok(policy), |why| Err(malformed(why)))
}

/// Rejects a trust policy for `role` that admits strangers.
pub(super) fn check_federation(
    state: &State,
    role: &str,
    policy: &Policy,
) -> Result<(), Exception> {
    for (principal, _) in policy.federated() {
        let account = principal.split(':').nth(4).unwrap_or_default();
        let has_account = account.len() == 12 && account.bytes().all(|it| it.is_ascii_digit());
        if !has_account && principal != GOOGLE {
            return Err(malformed(format!(
                "Invalid principal in policy: {principal:.255} has no account of 12 digits."
            )));
        }
    }
    for provider in Record::<Provider>::list(state, "") {
        if let Some(sign_in) = &provider.data.sign_in
            && !guard::mapped_values(sign_in, role).is_empty()
        {
            guard::check_mapped_role(policy, role, provider.id(), &sign_in.claim)
                .map_err(malformed)?;
        }
    }
    guard::check_shared_issuers(policy).map_err(malformed)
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
