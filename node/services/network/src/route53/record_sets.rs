//! Change batches, and the list of a zone's records.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_resources::Resource as _;
use quorate_resources::elbv2::LoadBalancer;
use quorate_resources::route53::{
    AliasTarget, CHAIN_MAX, RecordSet, RecordType, RecordValue, balancer_name, set_id,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, Others, error};

use super::rows::{self, Zone, bare, find, invalid, page, parsed, shown};
use super::types::*;

const INVALID_BATCH: &str = "InvalidChangeBatch";
/// Route 53's limits.
const BATCH_VALUES_MAX: usize = 1000;
const BATCH_CHARS_MAX: usize = 32_000;
const SET_VALUES_MAX: usize = 400;
const PAGE_MAX: usize = 300;
/// Every zone has these at its apex.
pub(super) const REQUIRED: [RecordType; 2] = [RecordType::Ns, RecordType::Soa];

fn refuse<T>(message: String) -> Result<T, Exception> {
    Err(error(INVALID_BATCH, format!("[{message}]")))
}

pub(super) fn change(
    cx: &Context<'_>,
    request: ChangeResourceRecordSetsRequest,
    changes: &mut Changes,
) -> Result<GetChangeResponse, Exception> {
    let (zone, batch) = (find(cx, &request.hosted_zone_id)?, request.change_batch);
    let values = || {
        batch
            .changes
            .iter()
            .map(|one| &one.resource_record_set.resource_records)
    };
    if values().map(|all| all.len().max(1)).sum::<usize>() > BATCH_VALUES_MAX
        || values().flatten().map(|one| one.value.len()).sum::<usize>() > BATCH_CHARS_MAX
    {
        return refuse(format!(
            "A change batch can have at most {BATCH_VALUES_MAX} records, with {BATCH_CHARS_MAX} characters in their values"
        ));
    }
    let mut draft = Draft {
        cx,
        zone: &zone,
        changed: BTreeMap::new(),
    };
    for one in batch.changes {
        draft.apply(&one.action, parse(one.resource_record_set)?)?;
    }
    if let Some(missing) = REQUIRED
        .into_iter()
        .find(|it| draft.get(&zone.data.name, *it).is_none())
    {
        return refuse(format!(
            "A HostedZone must contain an {missing} record for the zone itself"
        ));
    }
    let balancers = Vec::from_iter(Record::<LoadBalancer>::list(cx.state, "").map(|one| one.data));
    for set in draft.changed.values().flatten() {
        draft.check_place(set)?;
        draft.check_alias(set, &balancers)?;
    }
    for (id, set) in draft.changed {
        match set {
            Some(set) => put(cx, &zone, set, changes),
            None => changes.delete_key(RowKey::new(RecordSet::KIND, &id)),
        }
    }
    // Writing the zone serializes concurrent batches.
    changes.put(&zone);
    Ok(rows::change(cx.now, batch.comment))
}

pub(super) fn put(cx: &Context<'_>, zone: &Zone, set: RecordSet, changes: &mut Changes) {
    let id = set_id(zone.id(), &set.name, set.r#type.as_str());
    let mut record = match Record::get(cx.state, &id) {
        Some(old) => old.replaced(set),
        None => Record::new(&id, set),
    };
    record.references = vec![zone.key.clone()];
    changes.put(&record);
}

fn parse(given: ResourceRecordSet) -> Result<RecordSet, Exception> {
    if let Some(member) = given.others.first() {
        return Err(Exception::unsupported(&format!(
            "{member}, like all routing policies other than simple routing,"
        )));
    }
    let alias = given.alias_target.map(|alias| {
        parsed(&alias.dns_name, INVALID_BATCH).map(|dns_name| AliasTarget {
            dns_name,
            hosted_zone_id: bare(&alias.hosted_zone_id).to_owned(),
            ..alias
        })
    });
    let set = RecordSet {
        name: parsed(&given.name, INVALID_BATCH)?,
        r#type: RecordType::parse(&given.r#type)
            .ok_or_else(|| Exception::unsupported(&format!("The record type {}", given.r#type)))?,
        ttl: given.ttl.and_then(|ttl| ttl.try_into().ok()),
        values: given
            .resource_records
            .into_iter()
            .map(|one| one.value)
            .collect(),
        alias_target: alias.transpose()?,
    };
    if [set.ttl.is_none(), set.values.is_empty()] != [set.alias_target.is_some(); 2] {
        return Err(invalid(format!(
            "The {} needs either AliasTarget, or both TTL and ResourceRecords.",
            label(&set)
        )));
    }
    let max = if matches!(set.r#type, RecordType::Cname | RecordType::Soa) {
        1
    } else {
        SET_VALUES_MAX
    };
    if values(&set)?.len() > max {
        return refuse(format!(
            "The {} has too many values; the limit is {max}",
            label(&set)
        ));
    }
    Ok(set)
}

fn values(set: &RecordSet) -> Result<BTreeSet<RecordValue>, Exception> {
    let mut all = BTreeSet::new();
    for text in &set.values {
        let value = RecordValue::parse(set.r#type, text).or_else(|why| {
            refuse(format!(
                "Invalid Resource Record: '{text:.300}' in the {}. {why}",
                label(set)
            ))
        })?;
        if !all.insert(value) {
            return refuse(format!("Duplicate Resource Record: '{text:.300}'"));
        }
    }
    Ok(all)
}

fn label(set: &RecordSet) -> String {
    format!(
        "resource record set [name='{}', type='{}']",
        shown(&set.name),
        set.r#type
    )
}

/// A zone as it will be after the batch.
struct Draft<'a> {
    cx: &'a Context<'a>,
    zone: &'a Zone,
    /// The changed record sets, by id. `None` is a deletion.
    changed: BTreeMap<String, Option<RecordSet>>,
}

impl Draft<'_> {
    fn by_id(&self, id: &str) -> Option<RecordSet> {
        self.changed
            .get(id)
            .cloned()
            .unwrap_or_else(|| self.cx.state.table().read(id))
    }

    fn get(&self, name: &str, record_type: RecordType) -> Option<RecordSet> {
        self.by_id(&set_id(self.zone.id(), name, record_type.as_str()))
    }

    /// Applies one change to the draft. Clients match on the error messages.
    fn apply(&mut self, action: &str, set: RecordSet) -> Result<(), Exception> {
        let (id, label) = (
            set_id(self.zone.id(), &set.name, set.r#type.as_str()),
            label(&set),
        );
        let new = match (action, self.by_id(&id)) {
            ("CREATE", Some(_)) => {
                return refuse(format!("Tried to create {label} but it already exists"));
            }
            ("DELETE", None) => {
                return refuse(format!("Tried to delete {label} but it was not found"));
            }
            ("DELETE", Some(old))
                if (old.ttl, &old.alias_target, values(&old)?)
                    != (set.ttl, &set.alias_target, values(&set)?) =>
            {
                return refuse(format!(
                    "Tried to delete {label} but the values provided do not match the current values"
                ));
            }
            ("DELETE", _) => None,
            _ => Some(set),
        };
        match self.changed.insert(id, new) {
            Some(Some(_)) => refuse(format!(
                "The request contains an invalid set of changes for the {label}"
            )),
            _ => Ok(()),
        }
    }

    fn check_place(&self, set: &RecordSet) -> Result<(), Exception> {
        let (zone, prefix) = (&self.zone.data, set_id(self.zone.id(), &set.name, ""));
        let is_cname = set.r#type == RecordType::Cname;
        let mut stored = self
            .cx
            .state
            .table()
            .resources(RecordSet::KIND, &prefix)
            .filter_map(|row| self.by_id(&row.key.id));
        let place = match set.r#type {
            _ if !zone.contains(&set.name) => "in",
            RecordType::Cname if set.name == zone.name => "at apex in",
            RecordType::Cname if set.target().as_ref() == Some(&set.name) => {
                "as it creates a CNAME loop in"
            }
            RecordType::Soa if set.name != zone.name => "below the apex in",
            RecordType::Ns if set.name.starts_with("*.") => "as a wildcard in",
            RecordType::Ns if set.name != zone.name && zone.is_private() => {
                "below the apex in the private"
            }
            _ if is_cname && stored.any(|other| other.r#type != set.r#type) => {
                "as it conflicts with other records with the same DNS name in"
            }
            _ if !is_cname && self.get(&set.name, RecordType::Cname).is_some() => {
                "as it conflicts with a CNAME record with the same DNS name in"
            }
            _ => return Ok(()),
        };
        refuse(format!(
            "RRSet of type {} with DNS name {} is not permitted {place} zone {}.",
            set.r#type,
            shown(&set.name),
            zone.name
        ))
    }

    fn check_alias(&self, set: &RecordSet, balancers: &[LoadBalancer]) -> Result<(), Exception> {
        let Some(alias) = &set.alias_target else {
            return Ok(());
        };
        let next = |set: &RecordSet| {
            self.get(
                &set.alias_target
                    .as_ref()
                    .filter(|it| it.hosted_zone_id == self.zone.id())?
                    .dns_name,
                set.r#type,
            )
        };
        let why = match std::iter::successors(next(set), next)
            .take(CHAIN_MAX)
            .count()
        {
            _ if REQUIRED.contains(&set.r#type) => "a record of this type cannot be an alias",
            CHAIN_MAX => "the aliases form a loop or too long a chain",
            1.. => return Ok(()),
            0 if alias.hosted_zone_id == self.zone.id() => "that target was not found",
            0 if !balancers
                .iter()
                .any(|one| one.dns_name == balancer_name(&alias.dns_name)) =>
            {
                "it is neither a load balancer of this cluster nor a record of this zone; for a name elsewhere, use a CNAME record"
            }
            0 if matches!(set.r#type, RecordType::A | RecordType::Aaaa) => return Ok(()),
            0 => "an alias to a load balancer must have the type A or AAAA",
        };
        refuse(format!(
            "Tried to create an alias that targets {}, type {} in zone {}, but {why}",
            shown(&alias.dns_name),
            set.r#type,
            alias.hosted_zone_id
        ))
    }
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListResourceRecordSetsRequest,
) -> Result<ListResourceRecordSetsResponse, Exception> {
    let zone = find(cx, &request.hosted_zone_id)?;
    let first = match (
        request.start_record_name.given(),
        request.start_record_type.or_empty(),
    ) {
        (Some(name), record_type) => set_id(zone.id(), &parsed(name, "InvalidInput")?, record_type),
        (None, "") => String::new(),
        (None, _) => return Err(invalid("StartRecordType needs StartRecordName.")),
    };
    let all = cx
        .state
        .table()
        .resources_from(RecordSet::KIND, zone.id(), &first);
    let page = page(
        all.filter_map(|row| row.read().map(render)),
        request.max_items.given(),
        PAGE_MAX,
    )?;
    let (next_record_name, next_record_type) = page.next.map(|set| (set.name, set.r#type)).unzip();
    Ok(ListResourceRecordSetsResponse {
        resource_record_sets: page.items,
        is_truncated: next_record_name.is_some(),
        next_record_name,
        next_record_type,
        max_items: page.max_items,
    })
}

fn render(set: RecordSet) -> ResourceRecordSet {
    ResourceRecordSet {
        name: shown(&set.name),
        r#type: set.r#type.to_string(),
        ttl: set.ttl.map(i64::from),
        resource_records: set
            .values
            .into_iter()
            .map(|value| ResourceRecord { value })
            .collect(),
        alias_target: set.alias_target.map(|alias| AliasTarget {
            dns_name: shown(&alias.dns_name),
            ..alias
        }),
        others: Others::default(),
    }
}
