//! PutChaosReport and DescribeChaosReports: keep the latest reports of `quorate chaos test` for the console.

use std::cmp::Reverse;

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_operations::admin::DescribeChaosReports;
use quorate_operations::admin::PutChaosReport;
use quorate_operations::admin::{ChaosReport, ChaosReportList};
use quorate_resources::{Empty, Resource};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_ecs::ecs::{clusters, services};
use serde::{Deserialize, Serialize};

/// The most bytes in a report's JSON. With [`REPORTS_MAX`], it bounds the reports' share of the state to about 3 MiB.
const REPORT_BYTES_MAX: usize = 32 * 1024;
const REPORTS_MAX: usize = 100;
const REPORTS_PER_SERVICE_MAX: usize = 5;
const ID_LENGTH_MAX: usize = 36;

/// A report in the generic table. The row's id is `CLUSTER/SERVICE/ID`.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredReport {
    /// The node's time, so that a client's clock does not decide which reports are kept.
    stored_at: Millis,
    report: ChaosReport,
}

impl Resource for StoredReport {
    const KIND: &'static str = "quorate:chaos-report";
}

/// Stores a report, and deletes the oldest reports beyond the limits. Repeating the request replaces the report.
pub(super) fn put(
    cx: &Context<'_>,
    request: PutChaosReport,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let report = request.report;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let service = services::named(cx, cluster, &report.service)?;
    validate(&report).map_err(Exception::invalid_parameter)?;
    let prefix = format!("{}/{}/", cluster.name, service.key.name);
    let id = format!("{prefix}{}", report.id);
    let stored = newest_first(cx.state, "");
    let others = stored.iter().map(Record::id).filter(|it| *it != id);
    for old in evicted(others, &prefix) {
        changes.delete_key(RowKey::new(StoredReport::KIND, old));
    }
    let data = StoredReport {
        stored_at: cx.now,
        report,
    };
    changes.put(&Record::upsert(cx.state, &id, data));
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeChaosReports,
) -> Result<ChaosReportList, Exception> {
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let stored = newest_first(cx.state, &format!("{}/", cluster.name));
    let mut reports = Vec::from_iter(stored.into_iter().map(|it| it.data.report));
    match request.id {
        Some(id) => reports.retain(|it| it.id == id),
        None => reports.iter_mut().for_each(|it| it.timeline.clear()),
    }
    Ok(ChaosReportList { reports })
}

fn newest_first(state: &State, prefix: &str) -> Vec<Record<StoredReport>> {
    let mut records = Vec::from_iter(Record::<StoredReport>::list(state, prefix));
    records.sort_by_key(|it| Reverse(it.data.stored_at));
    records
}

fn validate(report: &ChaosReport) -> Result<(), String> {
    let is_plain = report
        .id
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || it == b'-');
    if !is_plain || !(1..=ID_LENGTH_MAX).contains(&report.id.len()) {
        return Err(format!(
            "A report's id must have 1 to {ID_LENGTH_MAX} letters, digits or hyphens."
        ));
    }
    let bytes = quorate_resources::Document::of(report).text().len();
    if bytes > REPORT_BYTES_MAX {
        return Err(format!(
            "The report has {bytes} bytes; the limit is {REPORT_BYTES_MAX}."
        ));
    }
    Ok(())
}

/// The ids of the rows that make room for a new report whose id starts with `prefix`.
fn evicted<'a>(newest_first: impl Iterator<Item = &'a str>, prefix: &str) -> Vec<&'a str> {
    let mut kept = 1;
    let mut kept_of_service = 1;
    let mut evicted = Vec::new();
    for id in newest_first {
        let is_of_service = id.starts_with(prefix);
        if kept == REPORTS_MAX || is_of_service && kept_of_service == REPORTS_PER_SERVICE_MAX {
            evicted.push(id);
        } else {
            kept += 1;
            kept_of_service += usize::from(is_of_service);
        }
    }
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_evicts_the_oldest_of_its_service_or_else_the_oldest_of_all() {
        let ids = Vec::from_iter((0..REPORTS_MAX).map(|it| format!("c/s{}/{it}", it / 5)));
        let ids = || ids.iter().map(String::as_str);
        assert_eq!(evicted(ids(), "c/s1/"), ["c/s1/9"]);
        assert_eq!(evicted(ids(), "c/new/"), ["c/s19/99"]);
        assert!(evicted(ids().skip(1), "c/s0/").is_empty());
    }

    #[test]
    fn a_report_needs_a_plain_id_and_a_bounded_size() {
        let report = |id: &str, bytes| ChaosReport {
            id: id.to_owned(),
            probe: "x".repeat(bytes),
            ..ChaosReport::default()
        };
        assert!(validate(&report("a-1", 100)).is_ok());
        for bad in [
            report("", 0),
            report("a/b", 0),
            report("a", REPORT_BYTES_MAX),
        ] {
            assert!(validate(&bad).is_err());
        }
    }
}
