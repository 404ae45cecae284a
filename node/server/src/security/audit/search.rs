//! Searches the files of this node's audit log.

use std::io;
use std::path::Path;

use jiff::Timestamp;
use quorate_core::ids::NodeId;
use quorate_proto::monitoring::AuditQuery;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{FILES, Stream};
use crate::files::{Files as _, Fs};

/// An audit line, with the members that a search reads.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FoundLine {
    time: String,
    decision: String,
    action: String,
    principal: Option<String>,
    access_key_id: Option<String>,
    #[serde(default)]
    resources: Vec<String>,
    /// The node that has the line. It is not in the file.
    #[serde(default)]
    node: u64,
    #[serde(flatten)]
    others: serde_json::Map<String, Value>,
}

/// The newest lines that match, the newest first. The query's action is in lower case.
pub(crate) fn search(
    directory: &Path,
    node: NodeId,
    query: &AuditQuery,
) -> io::Result<Vec<String>> {
    // A substring test rules out most lines without parsing them.
    let filters = [&query.principal, &query.resource, &query.decision];
    let quoted = filters.map(|filter| Value::from(filter.as_str()).to_string());
    let may_match = |line: &&str| {
        quoted
            .iter()
            .all(|text| line.contains(&text[1..text.len() - 1]))
            && (query.action.is_empty() || line.to_ascii_lowercase().contains(&query.action))
    };
    let (limit, mut found) = (query.limit as usize, Vec::new());
    for stream in Stream::ALL {
        let (newest, before) = (directory.join(stream.file()), found.len());
        for number in 0..FILES {
            if found.len() - before >= limit {
                break;
            }
            let older = (number > 0).then(|| newest.with_added_extension(number.to_string()));
            let bytes = match Fs.read(older.as_ref().unwrap_or(&newest)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read?,
            };
            let text = String::from_utf8_lossy(&bytes);
            // Older files have only older lines.
            if text
                .lines()
                .next_back()
                .and_then(time_of)
                .is_some_and(|time| time < query.from_ms)
            {
                break;
            }
            let lines = text.lines().rev().filter(may_match).filter(|line| {
                time_of(line).is_some_and(|time| (query.from_ms..query.until_ms).contains(&time))
            });
            let lines = lines.filter_map(|line| serde_json::from_str(line).ok());
            found.extend(lines.filter(|line| matches(line, query)).take(limit));
        }
    }
    found.sort_by(|one: &FoundLine, other| other.time.cmp(&one.time));
    let with_node = |line| {
        Ok(serde_json::to_string(&FoundLine {
            node: node.0,
            ..line
        })?)
    };
    found.into_iter().take(limit).map(with_node).collect()
}

/// Every line begins with its time.
fn time_of(line: &str) -> Option<u64> {
    let text = line.strip_prefix(r#"{"time":""#)?.split('"').next()?;
    Some(
        text.parse::<Timestamp>()
            .ok()?
            .as_millisecond()
            .unsigned_abs(),
    )
}

fn matches(line: &FoundLine, query: &AuditQuery) -> bool {
    let names =
        [&line.principal, &line.access_key_id].map(|name| name.as_deref().unwrap_or_default());
    let has_resource = query.resource.is_empty()
        || line
            .resources
            .iter()
            .any(|resource| resource.contains(&query.resource));
    names.iter().any(|name| name.contains(&query.principal))
        && line.action.to_ascii_lowercase().contains(&query.action)
        && line.decision.contains(&query.decision)
        && has_resource
}

#[cfg(test)]
mod tests {
    use quorate_core::Millis;

    use super::super::{AuditLog, AuditRecord, append};
    use super::*;

    #[test]
    fn the_newest_matches_of_all_streams_and_files_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::new(directory.path(), 1);
        let calls = [
            ("ada", "ecs:RunTask", "cluster/a", None),
            ("bob", "ecs:RunTask", "cluster/ada", Some("no")),
            ("ada", "ssm:GetParameter", "parameter/x", None),
            ("bob", "ecs:StopTask", "cluster/a", None),
        ];
        for ((principal, action, resource, reason), second) in calls.into_iter().zip(1..) {
            let record = AuditRecord {
                principal: Some(principal),
                action,
                resources: vec![resource],
                reason,
                ..AuditRecord::default()
            };
            let stream = Stream::of(&record);
            log.record_at(record, Millis(second * 1000));
            let lines = std::mem::take(&mut *log.buffers[stream as usize].lock());
            append(&directory.path().join(stream.file()), &lines, 1).unwrap();
        }
        let seconds = |change: fn(&mut AuditQuery)| {
            let mut query = AuditQuery {
                until_ms: u64::MAX,
                limit: 9,
                ..AuditQuery::default()
            };
            change(&mut query);
            let lines = search(directory.path(), NodeId(7), &query).unwrap();
            assert!(lines.iter().all(|line| line.contains(r#""node":7"#)));
            let second = |line: &String| line.split("T00:00:0").nth(1).unwrap()[..1].to_owned();
            lines.iter().map(second).collect::<String>()
        };
        assert_eq!(seconds(|_| {}), "4321");
        assert_eq!(seconds(|it| it.limit = 2), "43");
        assert_eq!(seconds(|it| (it.from_ms, it.until_ms) = (2000, 4000)), "32");
        assert_eq!(seconds(|it| it.principal = "ada".into()), "31");
        assert_eq!(seconds(|it| it.action = "ecs:run".into()), "21");
        assert_eq!(seconds(|it| it.resource = "ada".into()), "2");
        assert_eq!(seconds(|it| it.decision = "deny".into()), "2");
    }
}
