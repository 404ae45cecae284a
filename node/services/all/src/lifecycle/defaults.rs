//! Creates, once, the resources that every AWS account has: a default VPC, and the AWS-managed prefix lists and keys.

use quorate_core::network::rows::VPC;
use quorate_core::table::RowKey;
use quorate_core::{Command, State};
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;
use quorate_services_identity::kms;
use quorate_services_network::ec2;

fn marker() -> RowKey {
    RowKey::new("quorate:defaults", "created")
}

/// Whether the defaults were ever created, even if they have since been deleted.
#[must_use]
pub fn exist(state: &State) -> bool {
    state.table().get(&marker()).is_some()
}

/// The command that creates the defaults. An upgraded cluster that has a VPC gets no default VPC, because a lookup that expects a
/// single VPC would break.
#[must_use]
pub fn create(cx: &Context<'_>) -> Command {
    let mut changes = Changes::default();
    changes.serialize_on(cx.state, marker());
    if cx.state.table().count(VPC) == 0 {
        ec2::vpcs::put_default(cx, true, &mut changes).expect("its range is a constant");
    }
    ec2::prefix_lists::put_defaults(cx, &mut changes);
    kms::put_defaults(cx, &mut changes);
    // In an upgraded cluster, the endpoints would redirect the calls of existing applications.
    if cx.state.tasks().next().is_none() {
        quorate_services_identity::task_access::TaskAccess::put_defaults(cx.state, &mut changes);
    }
    changes.into_command()
}
