//! What API destinations and connections share: both are found by name, and their ARNs end in an id.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::request::{derived_id, error};

pub(super) fn not_found(what: &str) -> Exception {
    Exception::new(Kind::ResourceNotFound, format!("{what} does not exist."))
}

pub(super) fn find<T: Resource>(cx: &Context<'_>, name: &str) -> Result<Record<T>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        not_found(&format!(
            "The {} {name}",
            T::KIND.trim_start_matches("events:")
        ))
    })
}

/// The ARN for a new destination or connection. Fails if the name is taken or the quota is reached.
pub(super) fn new_arn<T: Resource>(cx: &Context<'_>, name: &str) -> Result<String, Exception> {
    let (kind, limit) = (
        T::KIND.trim_start_matches("events:"),
        quorate_services_base::quotas::limit(cx.state, T::KIND),
    );
    if find::<T>(cx, name).is_ok() {
        return Err(error(
            "ResourceAlreadyExistsException",
            format!("The {kind} {name} already exists."),
        ));
    }
    if cx.state.table().count(T::KIND) >= limit {
        return Err(error(
            "LimitExceededException",
            format!("An account can have at most {limit} resources of the type {kind}."),
        ));
    }
    Ok(arn::regional(
        cx.arn_scope,
        super::NAME,
        &format!("{kind}/{name}/{}", derived_id("id", cx.request)),
    ))
}
