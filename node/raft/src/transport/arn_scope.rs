//! Checks a new node's region and account: with other values it would print different ARNs for the same resources. `joining` sends them and `gateway`
//! checks them before admission; founding nodes compare them in `admission`.

use quorate_core::ArnScope;
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

/// The header that carries the sender's region and account.
const HEADER: &str = "quorate-realm";

/// Adds the sender's region and account to a request.
pub fn put_arn_scope<T>(message: &mut Request<T>, arn_scope: &ArnScope) {
    let text = format!("{} {}", arn_scope.region, arn_scope.account);
    let value: MetadataValue<Ascii> = text.parse().expect("checked in Config::check");
    message.metadata_mut().insert(HEADER, value);
}

/// Returns an error message if the sender's region or account differs from `ours`. A request without the header is accepted.
pub fn arn_scope_mismatch<T>(message: &Request<T>, ours: &ArnScope) -> Option<String> {
    let header = message.metadata().get(HEADER)?.to_str().ok()?;
    difference(header.split_once(' ')?, (&ours.region, &ours.account))
}

/// Compares two (region, account) pairs. If they differ, returns a message that says which setting to change.
pub(crate) fn difference(theirs: (&str, &str), ours: (&str, &str)) -> Option<String> {
    let mut settings = [("region", theirs.0, ours.0), ("account", theirs.1, ours.1)].into_iter();
    let (setting, theirs, ours) = settings.find(|(_, theirs, ours)| theirs != ours)?;
    Some(format!(
        "its {setting} is {theirs}, and the cluster's is {ours}; start it with --{setting} {ours}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arn_scope(region: &str, account: &str) -> ArnScope {
        ArnScope {
            region: region.to_owned(),
            account: account.to_owned(),
        }
    }

    #[test]
    fn a_node_of_another_region_or_account_is_refused_with_the_remedy() {
        let ours = arn_scope("eu-west-1", "000000000000");
        let refusal = |theirs: &ArnScope| {
            let mut message = Request::new(());
            put_arn_scope(&mut message, theirs);
            arn_scope_mismatch(&message, &ours)
        };
        assert_eq!(refusal(&ours), None);
        let region = refusal(&arn_scope("us-east-1", "000000000000"));
        assert_eq!(
            region.as_deref(),
            Some(
                "its region is us-east-1, and the cluster's is eu-west-1; start it with --region eu-west-1"
            )
        );
        let account = refusal(&arn_scope("eu-west-1", "111111111111"));
        let account = account.expect("another account");
        assert!(account.ends_with("--account 000000000000"), "{account}");
    }
}
