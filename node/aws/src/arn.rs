//! Builds the ARNs of services other than ECS. [`ArnScope`] itself builds and parses ECS's ARNs.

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
