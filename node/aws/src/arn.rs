//! ARNs of services other than ECS, whose ARNs [`ArnScope`] builds and parses itself.

pub use quorate_resources::ArnScope;

/// `arn:aws:SERVICE:REGION:ACCOUNT:RESOURCE`.
#[must_use]
pub fn regional(scope: &ArnScope, service: &str, resource: &str) -> String {
    format!(
        "arn:aws:{service}:{}:{}:{resource}",
        scope.region, scope.account
    )
}

/// `arn:aws:SERVICE::ACCOUNT:RESOURCE`, as IAM and STS have them.
#[must_use]
pub fn global(scope: &ArnScope, service: &str, resource: &str) -> String {
    format!("arn:aws:{service}::{}:{resource}", scope.account)
}
