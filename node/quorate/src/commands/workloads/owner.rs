//! Stops a command before it writes to a repository or a secret that an unintended cluster owns.

use quorate_client::Client;
use quorate_operations::Request as _;
use quorate_operations::admin::AccessVerdict;
use quorate_operations::{admin, ecr, secrets};

use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;

/// The cluster for which data is meant.
#[derive(Clone, Copy)]
pub(crate) enum Intended<'a> {
    /// The cluster of a deployment. `None` means the caller's home cluster, or else `default`.
    Cluster(Option<&'a str>),
    /// The value of `--owner`. `None` means the caller's home cluster, if it has one.
    Owner(Option<&'a str>),
}

impl Intended<'_> {
    pub(crate) async fn check_repository(self, client: &Client, name: &str) -> Result<(), Failure> {
        self.check(&client.request(&may_push(name)).await?, "repository", name)
    }

    pub(crate) async fn check_secret(self, client: &Client, name: &str) -> Result<(), Failure> {
        let call = secrets::PutSecretValue {
            secret_id: name.to_owned(),
            ..Default::default()
        }
        .to_call();
        self.check(
            &client.request(&admin::DescribeAccess::of(call)).await?,
            "secret",
            name,
        )
    }

    fn check(self, verdict: &AccessVerdict, kind: &str, name: &str) -> Result<(), Failure> {
        let home = verdict.home_cluster.as_deref();
        let intended = match self {
            Self::Cluster(given) => given.or(home).or(Some("default")),
            Self::Owner(given) => given.or(home),
        };
        let Some(owner) = verdict
            .owner
            .as_deref()
            .filter(|it| Some(*it) != intended.map(short))
        else {
            return Ok(());
        };
        let what =
            format!("the {kind} {name} belongs to the cluster {owner}, whose keys can read it");
        if !verdict.allowed {
            return Err(Failure::new(Exit::NotAuthorised, what)
                .denied(crate::failure::Denial::OtherOwner)
                .next("choose another name"));
        }
        let flag = match self {
            Self::Cluster(_) => "--cluster",
            Self::Owner(_) => "--owner",
        };
        Err(Failure::new(Exit::Failed, what)
            .denied(crate::failure::Denial::OtherOwner)
            .next(format!(
                "choose another name, or use {flag} {owner} if you mean that cluster"
            )))
    }
}

/// Asks whether the caller may push to a repository.
pub(crate) fn may_push(repository: &str) -> admin::DescribeAccess {
    admin::DescribeAccess::of(
        ecr::PutImage {
            repository_name: repository.to_owned(),
        }
        .to_call(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_intended_owner_receives_data() {
        for (intended, home, goes_on) in [
            (Intended::Owner(None), None, false),
            (Intended::Owner(None), Some("a"), true),
            (Intended::Owner(Some("a")), None, true),
            (Intended::Cluster(None), None, false),
            (Intended::Cluster(Some("b")), Some("a"), false),
        ] {
            let verdict = AccessVerdict {
                allowed: true,
                reason: None,
                owner: Some("a".to_owned()),
                home_cluster: home.map(str::to_owned),
            };
            assert_eq!(intended.check(&verdict, "secret", "x").is_ok(), goes_on);
        }
    }
}
