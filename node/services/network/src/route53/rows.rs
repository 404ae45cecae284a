//! What the operations share: finding rows, permissions, names, pages and changes.

use quorate_aws::exception::Exception;
use quorate_core::{Millis, State};
use quorate_resources::route53::{HostedZone, Zones, parse_name};
use quorate_services_base::access::{Need, each_named, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::request::error;
use serde_json::{Map, Value};

use super::types::{ChangeInfo, GetChangeRequest, GetChangeResponse};

pub(super) type Zone = Record<HostedZone>;

/// All zones with their records.
pub(crate) fn zones(state: &State) -> Zones {
    fn by_id<T: Resource>(state: &State) -> std::collections::BTreeMap<String, T> {
        Record::list(state, "")
            .map(|one| (one.key.id, one.data))
            .collect()
    }
    Zones {
        zones: by_id(state),
        sets: by_id(state),
    }
}

/// Strips the prefix `/hostedzone/` or `/change/`, which responses put before an id.
pub(super) fn bare(id: &str) -> &str {
    id.rsplit('/').next().unwrap_or(id)
}

pub(super) fn find(cx: &Context<'_>, id: &str) -> Result<Zone, Exception> {
    Zone::get(cx.state, bare(id)).ok_or_else(|| {
        error(
            "NoSuchHostedZone",
            format!("No hosted zone found with ID: {id}"),
        )
    })
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let kind = operation.resource.split('/').next().unwrap_or_default();
    let mut needs = each_named(operation, input, "*", |action, id| {
        Need::new(action, format!("arn:aws:route53:::{kind}/{}", bare(id))).tagged(
            Zone::get(cx.state, bare(id))
                .as_ref()
                .map(|zone| &zone.tags),
        )
    });
    for name in values_at(input, "ChangeBatch.Changes.ResourceRecordSet.Name") {
        needs[0].keys.add(
            "route53:ChangeResourceRecordSetsNormalizedRecordNames",
            shown(&parse_name(&name).unwrap_or(name)).trim_end_matches('.'),
        );
    }
    for (id, region) in values_at(input, "VPC.VPCId")
        .iter()
        .zip(values_at(input, "VPC.VPCRegion"))
    {
        needs[0]
            .keys
            .add("route53:VPCs", format!("VPCId={id},VPCRegion={region}"));
    }
    needs
}

pub(super) fn invalid(message: impl Into<String>) -> Exception {
    error("InvalidInput", message)
}

/// The stored form of a name, or an error with this code.
pub(super) fn parsed(name: &str, code: &'static str) -> Result<String, Exception> {
    parse_name(name).map_err(|why| error(code, format!("'{name}' is not a valid DNS name. {why}.")))
}

/// A stored name, as responses have it.
pub(super) fn shown(name: &str) -> String {
    format!("{}.", name.replace('*', "\\052"))
}

/// One page of a list. Route 53 uses the key of the next item as the cursor.
pub(super) struct Page<T> {
    pub(super) items: Vec<T>,
    pub(super) next: Option<T>,
    pub(super) max_items: String,
}

pub(super) fn page<T>(
    mut all: impl Iterator<Item = T>,
    asked: Option<&str>,
    max: usize,
) -> Result<Page<T>, Exception> {
    let size = asked
        .map_or(Some(max), |text| text.parse().ok())
        .filter(|size| *size > 0);
    let size = size
        .ok_or_else(|| invalid("MaxItems must be a positive integer."))?
        .min(max);
    Ok(Page {
        items: all.by_ref().take(size).collect(),
        next: all.next(),
        max_items: size.to_string(),
    })
}

/// Changes are not stored. The id holds the time, and a committed change counts as in sync.
pub(super) fn change(at: Millis, comment: Option<String>) -> GetChangeResponse {
    GetChangeResponse {
        change_info: ChangeInfo {
            id: format!("/change/C{:016X}", at.0),
            status: "INSYNC".to_owned(),
            submitted_at: at.as_epoch_seconds(),
            comment,
        },
    }
}

pub(super) fn get_change(
    _: &Context<'_>,
    request: GetChangeRequest,
) -> Result<GetChangeResponse, Exception> {
    let digits = bare(&request.id)
        .strip_prefix("C00000")
        .filter(|digits| digits.len() == 11);
    let at = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
    at.map(|at| change(Millis(at), None)).ok_or_else(|| {
        error(
            "NoSuchChange",
            format!("Could not find resource with ID: {:.64}", request.id),
        )
    })
}
