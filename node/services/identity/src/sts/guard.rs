//! Rejects trust policies that admit strangers: any customer of a shared issuer, or any user of a provider for sign-in.

use std::collections::BTreeSet;

use quorate_aws::policy::{GOOGLE, IdentifyingKey, Policy, Statement};
use quorate_services_base::identity::provider::SignIn;

use super::web_identity::ACTION;

const ABSENT_CLAIM: &str =
    "A condition with ForAllValues or IfExists also holds for a token without the claim.";
const GITHUB_CLAIMS: &str =
    "repository repository_id repository_owner repository_owner_id workflow_ref job_workflow_ref";
/// Microsoft Sentinel, whose customers differ only in their session names.
const SENTINEL: &str = "sts.windows.net/33e01921-4d64-4f8c-a055-5bdaffd5e33d";

/// Issuers that give tokens to anyone, each with the claims other than `sub` that identify a customer.
#[rustfmt::skip]
const SHARED_ISSUERS: &[(&str, &str)] = &[
    (GOOGLE, "email hd"),
    (SENTINEL, ""),
    ("agent.buildkite.com", "organization_slug organization_id"),
    ("api.pulumi.com/oidc", "aud"),
    ("app.terraform.io", "terraform_organization_name terraform_organization_id"),
    ("cognito-identity.amazonaws.com", "aud"),
    ("gitlab.com", "project_path project_id namespace_path namespace_id groups_direct email"),
    ("oidc-configuration.audit-log.githubusercontent.com", ""),
    ("oidc.codefresh.io", "account_id"),
    ("oidc.vercel.com", "aud"),
    ("proidc.upbound.io", ""),
    ("sandboxes.cloud", "aud"),
    ("scalr.io", "scalr_account_id scalr_account_name"),
    ("studio.datachain.ai/api", ""),
    ("token.actions.githubusercontent.com", GITHUB_CLAIMS),
    ("tokens.cloud.shisho.dev", ""),
    ("vstoken.actions.githubusercontent.com", GITHUB_CLAIMS),
    // IBM Turbonomic.
    ("oidc.op1.openshiftapps.com/2c51blsaqa9gkjt0o9rt11mle8mmropu", ""),
    ("oidc.op1.openshiftapps.com/2f785sojlpb85i7402pk3qogugim5nfb", ""),
    ("rh-oidc.s3.us-east-1.amazonaws.com/22ejnvnnturfmt6km08idd0nt4hekbn7", ""),
    ("rh-oidc.s3.us-east-1.amazonaws.com/23e3sd27sju1hoou6ohfs68vbno607tr", ""),
    ("rh-oidc.s3.us-east-1.amazonaws.com/23ne21h005qjl3n33d8dui5dlrmv2tmg", ""),
    ("rh-oidc.s3.us-east-1.amazonaws.com/24jrf12m5dj7ljlfb4ta2frhrcoadm26", ""),
];

/// Well-known domains in which anyone can get an address.
const PUBLIC_DOMAINS: &str = "gmail.com googlemail.com outlook.com hotmail.com yahoo.com icloud.com onmicrosoft.com \
    gserviceaccount.com iam.gserviceaccount.com developer.gserviceaccount.com appspot.gserviceaccount.com";

/// The provider's id in a `Federated` principal.
pub fn issuer_of(principal: &str) -> &str {
    principal
        .split_once(":oidc-provider/")
        .map_or(principal, |(_, id)| id)
}

/// Checks that a trust policy admits no stranger from a shared issuer.
pub(crate) fn check_shared_issuers(trust: &Policy) -> Result<(), String> {
    let issuers = trust.federated().map(|(principal, _)| issuer_of(principal));
    for issuer in BTreeSet::from_iter(issuers) {
        if shared_claims(issuer).is_some()
            && let Some(statement) = open_statement(trust, issuer, &[])
        {
            return Err(format!(
                "With {statement}, every user of {issuer} could assume the role. Add a condition on {issuer}:sub that names your organization in full. {ABSENT_CLAIM}"
            ));
        }
    }
    Ok(())
}

/// Checks a role that sign-in maps to. The mapping only chooses a role, so the trust policy must keep out the provider's other
/// users, who can call STS themselves.
pub fn check_mapped_role(
    trust: &Policy,
    role: &str,
    issuer: &str,
    claim: &str,
) -> Result<(), String> {
    open_statement(trust, issuer, &[claim, "email"]).map_or(Ok(()), |statement| {
        Err(format!(
            "Other users of {issuer} could assume the role {role}, which sign-in maps to. Add a condition such as ForAnyValue:StringEquals on {issuer}:{claim:.255} to {statement} of its trust policy. {ABSENT_CLAIM}"
        ))
    })
}

/// The claim values that sign-in maps to a role.
pub(crate) fn mapped_values<'a>(sign_in: &'a SignIn, role: &str) -> Vec<&'a String> {
    let pairs = sign_in
        .roles
        .iter()
        .filter(|(_, name)| name.eq_ignore_ascii_case(role));
    pairs.map(|(value, _)| value).collect()
}

fn shared_claims(issuer: &str) -> Option<&'static str> {
    let issuer = issuer.trim_end_matches('/');
    SHARED_ISSUERS
        .iter()
        .find(|it| it.0 == issuer)
        .map(|it| it.1)
}

/// A statement that admits a stranger. Users are identified by `sub`, by `claims`, and by a shared issuer's own claims.
fn open_statement<'a>(trust: &'a Policy, issuer: &str, claims: &[&str]) -> Option<&'a Statement> {
    let shared = shared_claims(issuer);
    let mut names = vec!["sub"];
    names.extend(claims);
    names.extend(shared.unwrap_or_default().split_whitespace());
    let mut keys = Vec::from_iter(names.into_iter().map(|claim| IdentifyingKey {
        name: format!("{issuer}:{claim}"),
        is_required: matches!(claim, "sub" | "aud"),
        is_specific: match (claim, shared) {
            ("email" | "hd", _) => names_domain,
            ("sub", Some(_)) => names_customer_in_subject,
            ("sub", None) => names_subject,
            (_, Some(_)) => names_customer,
            (_, None) => names_group,
        },
    }));
    keys.extend(issuer.starts_with(SENTINEL).then(|| IdentifyingKey {
        name: "sts:RoleSessionName".to_owned(),
        is_required: true,
        is_specific: |_| false,
    }));
    let principals = BTreeSet::from_iter(trust.federated().map(|(principal, _)| principal));
    principals
        .into_iter()
        .filter(|principal| issuer_of(principal) == issuer)
        .find_map(|principal| trust.admits_stranger(principal, ACTION, &keys))
}

fn fixed_start(pattern: &str) -> &str {
    pattern.split('*').next().unwrap_or_default()
}

/// Whether a pattern ends in a whole domain, as `*@corp.example` does. Anyone can register a match for `*corp.example`.
fn names_domain(pattern: &str) -> bool {
    let end = pattern.rsplit('*').next().unwrap_or_default();
    let parent = end.strip_prefix('.').filter(|domain| domain.contains('.'));
    end.rsplit_once('@')
        .map(|it| it.1)
        .or(parent)
        .is_some_and(|domain| {
            !domain.is_empty()
                && !PUBLIC_DOMAINS
                    .split(' ')
                    .any(|it| it.eq_ignore_ascii_case(domain))
        })
}

/// Whether a pattern starts with a customer's whole name, as `team/*` does. Anyone can register a match for `team*`.
fn names_customer(pattern: &str) -> bool {
    let start = fixed_start(pattern);
    // In a URL, the customer comes after the issuer's host.
    let name = start.split_once("://").map_or(start, |(_, rest)| {
        rest.split_once('/').map_or("", |(_, path)| path)
    });
    name.find(['/', ':', '@']).is_some_and(|at| at > 0) && !name.ends_with(":/")
}

/// Whether a customer's whole name follows the subject's kind, as in `repo:team/*`.
fn names_customer_in_subject(pattern: &str) -> bool {
    // Pulumi's kinds have three words, as in `pulumi:deploy:org:team:*`.
    if let Some(rest) = fixed_start(pattern).strip_prefix("pulumi:") {
        return rest
            .split_once(":org:")
            .or_else(|| rest.split_once(":pulumi.organization.login:"))
            .is_some_and(|(_, name)| names_customer(name));
    }
    after_kind(pattern).is_some_and(names_customer)
}

/// Whether a pattern for a private provider's subject fixes more than the subject's kind.
fn names_subject(pattern: &str) -> bool {
    let start = after_kind(pattern).unwrap_or(fixed_start(pattern));
    start.contains(char::is_alphanumeric) || pattern.contains('@') && names_domain(pattern)
}

/// The fixed text after a subject's kind, such as `repo:`, `auth0|` or `system:serviceaccount:`.
fn after_kind(pattern: &str) -> Option<&str> {
    let start = fixed_start(pattern).trim_start_matches("system:");
    Some(start.split_once([':', '|'])?.1)
}

/// Whether a pattern contains a word, as `team-*` and `*-admins` do. An LDAP attribute such as `cn=` is not a word.
fn names_group(pattern: &str) -> bool {
    if pattern.contains('@') {
        return names_domain(pattern);
    }
    pattern
        .split(|it: char| !it.is_alphanumeric() && it != '=')
        .filter_map(|part| part.rsplit('=').next())
        .any(|word| word.len() > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_all_customers_share_names_none() {
        assert!(!names_customer("https://vercel.com/*"));
        assert!(!names_customer("https://vercel.com/team*"));
        assert!(names_customer("https://vercel.com/team/*"));
        assert!(!names_customer_in_subject("pulumi:deploy:org:*"));
        assert!(names_customer_in_subject("pulumi:deploy:org:team:*"));
        assert!(names_customer_in_subject(
            "pulumi:environments:pulumi.organization.login:team:*"
        ));
    }
}
