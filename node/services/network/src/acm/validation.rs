//! DNS validation. As on AWS, whoever may change a zone agrees to certificates for a name by adding a CNAME record. The leader then answers ACME's
//! dns-01 challenges in that zone.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::table::RowKey;
use quorate_resources::route53::{HostedZone, RecordSet, RecordType, set_id};
use quorate_services_base::records::{Changes, Record, Resource as _};
use sha2::{Digest as _, Sha256};

use super::rows::Certificate;
use super::types::ResourceRecord;

/// The validation CNAME record of a name. It is the same for every certificate, and for a name and its wildcard.
pub(super) fn record(name: &str) -> ResourceRecord {
    let name = name.trim_start_matches("*.");
    let digits = hex::encode(Sha256::digest(name));
    ResourceRecord {
        name: format!("_{}.{name}.", &digits[..32]),
        r#type: "CNAME".to_owned(),
        value: format!("_{}.acm-validations.aws.", &digits[32..]),
    }
}

/// The id of the most specific public zone for the name, if that zone has the name's validation record.
fn zone_of(state: &State, name: &str) -> Option<String> {
    let (wanted, all) = (
        record(name),
        Record::<HostedZone>::list(state, "").map(|it| it.data),
    );
    let zone = all
        .filter(|zone| !zone.is_private() && zone.contains(name))
        .max_by_key(|zone| zone.name.len())?;
    let set: RecordSet = state.table().read(&set_id(
        &zone.id,
        wanted.name.trim_end_matches('.'),
        "CNAME",
    ))?;
    // A CNAME at the challenge name delegates the challenges to another ACME client.
    let challenge = set_id(
        &zone.id,
        &format!("_acme-challenge.{}", name.trim_start_matches("*.")),
        "CNAME",
    );
    (set.target()? + "." == wanted.value && state.table().read::<RecordSet>(&challenge).is_none())
        .then_some(zone.id)
}

/// Whether each name has its record in a zone here.
#[must_use]
pub fn is_complete(state: &State, names: &[String]) -> bool {
    names.iter().all(|name| zone_of(state, name).is_some())
}

/// Replaces the certificate's TXT values with `wanted`, which holds pairs of a name and a value. Other TXT values are kept.
pub fn set_challenges(
    state: &State,
    certificate: &mut Certificate,
    wanted: Vec<(String, String)>,
    changes: &mut Changes,
) {
    let mut sets = std::collections::BTreeMap::new();
    let old = std::mem::take(&mut certificate.dns_values);
    for (name, value) in wanted {
        // Check each name, because the names come from the ACME directory.
        let Some(zone) = zone_of(state, &name).filter(|_| {
            certificate
                .names
                .iter()
                .any(|own| own.trim_start_matches("*.") == name)
        }) else {
            continue;
        };
        let name = format!("_acme-challenge.{name}");
        let mut set = Record::new(
            &set_id(&zone, &name, "TXT"),
            RecordSet {
                name,
                r#type: RecordType::Txt,
                ttl: Some(1),
                values: Vec::new(),
                alias_target: None,
            },
        );
        set.references.push(RowKey::new(HostedZone::KIND, &zone));
        certificate
            .dns_values
            .push((set.key.id.clone(), format!("\"{value}\"")));
        sets.insert(set.key.id.clone(), set);
    }
    for id in BTreeSet::from_iter(old.iter().chain(&certificate.dns_values).map(|(id, _)| id)) {
        let Some(mut set) = Record::get(state, id)
            .or(sets.remove(id))
            .filter(|set| set.data.alias_target.is_none())
        else {
            continue;
        };
        set.data.values.retain(|value| {
            old.iter()
                .chain(&certificate.dns_values)
                .all(|(_, own)| own != value)
        });
        set.data.values.extend(
            certificate
                .dns_values
                .iter()
                .filter(|(of, _)| of == id)
                .map(|(_, value)| value.clone()),
        );
        if set.data.values.is_empty() {
            changes.delete(&set);
        } else {
            changes.put(&set);
        }
    }
}
