//! Refuses a change after which no active key could administer the cluster.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::{Entry, Item, apply};

use super::rights::{Identity, Rights};
use super::{Need, RightsCache};
use crate::context::{Context, Intent};
use crate::operation::{self, Operation};

/// Whether [`check_administrator_remains`] applies. The leader must execute such writes one at a time.
#[must_use]
pub fn may_remove_administrator(cx: &Context<'_>, operation: &Operation) -> bool {
    let changes_rights = operation.service == "iam"
        || matches!(
            operation.name,
            "UpdateAccessKey" | "DeleteAccessKey" | "ExpireAccessKey" | "CreateLimitedUser"
        );
    changes_rights
        && operation.kind() == operation::OperationKind::Write
        && !cx.keychain.has_keys_in_settings()
}

/// Applies the change to a copy of the state, and looks for an administrator there.
pub fn check_administrator_remains(cx: &Context<'_>, intent: &Intent) -> Result<(), Exception> {
    let Intent::Change(command) = intent else {
        return Ok(());
    };
    let mut next = cx.state.clone();
    let items = vec![Item {
        request: cx.request,
        command: command.clone(),
        by: None,
    }];
    apply(
        &mut next,
        cx.state.applied_index() + 1,
        &Entry { at: cx.now, items },
    );
    // If this change is rejected, another change will reuse the copy's revision number. So the copy must not use the shared cache.
    let after = Context {
        state: &next,
        rights: &RightsCache::default(),
        ..*cx
    };
    if has_administrator(&after) || !has_administrator(cx) {
        return Ok(());
    }
    Err(Exception::new(
        Kind::ResourceInUse,
        "This would remove the last administrator that has an active access key without an expiry; create another key first: quorate key create NAME",
    ))
}

fn has_administrator(cx: &Context<'_>) -> bool {
    cx.state
        .access_keys()
        .filter(|key| crate::identity::key_times::expires_at(cx.state, &key.id).is_none())
        .any(|key| match Identity::of_key(cx, key) {
            Identity::Administrator => true,
            Identity::Limited(rights) => may_do_everything(&rights),
            Identity::Nobody => false,
        })
}

/// Whether the policies allow every action on `*` and on the user itself, without a condition on the time or the source address.
fn may_do_everything(rights: &Rights) -> bool {
    let resources: Vec<&str> = rights.keys.get("aws:PrincipalArn").chain(["*"]).collect();
    let mut actions = super::reference::implemented_actions();
    actions.all(|action| {
        resources.iter().all(|resource| {
            rights
                .check(&Need::new(&action, *resource), &rights.keys)
                .is_ok()
        })
    })
}
