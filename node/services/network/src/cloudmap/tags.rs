//! TagResource and UntagResource, and the tags that give a service a stable address and further names.

use quorate_aws::exception::Exception;
use quorate_resources::cloudmap::{ALIAS_TAG_PREFIX, STABLE_ADDRESS_TAG, Service};
use quorate_resources::{Empty, Resource as _};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Unparsed};
use quorate_services_base::shared_rows::stable_addresses;
use quorate_services_base::tags::pairs;

use super::rows::{self, invalid};
use super::types::{TagResourceRequest, UntagResourceRequest};

pub(super) fn add(
    cx: &Context<'_>,
    request: TagResourceRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = rows::tagged(cx, &request.resource_arn)?;
    record.tag(pairs(&request.tags))?;
    save(cx, record, changes)
}

pub(super) fn remove(
    cx: &Context<'_>,
    request: UntagResourceRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = rows::tagged(cx, &request.resource_arn)?;
    record.untag(&request.tag_keys);
    save(cx, record, changes)
}

fn save(
    cx: &Context<'_>,
    record: Record<Unparsed>,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    if record.key.kind == Service::KIND {
        let mut service = rows::find_service(cx, &record.key.id)?;
        service.tags = record.tags;
        apply(cx, &mut service, changes)?;
        changes.put(&service);
    } else if record.tags.iter().any(|tag| tag.key == STABLE_ADDRESS_TAG) {
        return Err(misplaced());
    } else {
        changes.put(&record);
    }
    Ok(Empty {})
}

fn misplaced() -> Exception {
    invalid(format!(
        "The tag {STABLE_ADDRESS_TAG} must be true or false, and needs a service with an A record."
    ))
}

/// Gives the service a stable address or takes it away, as its tag says.
pub(super) fn apply(
    cx: &Context<'_>,
    service: &mut Record<Service>,
    changes: &mut Changes,
) -> Result<(), Exception> {
    set_aliases(cx, service)?;
    let (tag, data) = (
        service
            .tags
            .iter()
            .find(|tag| tag.key == STABLE_ADDRESS_TAG),
        &mut service.data,
    );
    data.stable_address = match tag.map(|tag| tag.value.as_str()) {
        None | Some("false") => None,
        Some("true") if data.records().iter().any(|record| record.r#type == "A") => {
            let name = format!(
                "{}.{}",
                data.name,
                rows::namespace(cx, &data.namespace_id)?.data.name
            );
            data.stable_address
                .or_else(|| stable_addresses::allocate(cx.state, &name, changes))
        }
        Some(_) => return Err(misplaced()),
    };
    Ok(())
}

fn set_aliases(cx: &Context<'_>, service: &mut Record<Service>) -> Result<(), Exception> {
    let named = service.tags.iter().filter_map(|tag| {
        Some((
            tag.key.strip_prefix(ALIAS_TAG_PREFIX)?.to_lowercase(),
            &tag.value,
        ))
    });
    let aliases = Vec::from_iter(named.flat_map(|(name, groups)| {
        groups
            .split_whitespace()
            .map(move |group| format!("{name} {group}"))
    }));
    let adds_alias = aliases.iter().any(|it| !service.data.aliases.contains(it));
    if adds_alias && !quorate_services_base::access::Subject::of(cx).is_unrestricted() {
        return Err(Exception::new(
            quorate_aws::exception::Kind::AccessDenied,
            "Only an administrator can add an alias, because it can take any name from other tasks.",
        ));
    }
    service.data.aliases = aliases;
    Ok(())
}
