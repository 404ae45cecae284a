//! The audit log: one JSON line for each write, each read of a secret and each denial. Lines are buffered, so a slow disk delays no call.

mod search;

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quorate_aws::model::Model;
use quorate_core::Millis;
use quorate_raft::Consensus;
use serde::Serialize;
use serde_json::{Map, Value};

pub(crate) use self::search::search;
use super::{Limiter, listener};
use crate::clock;

/// Each stream has its file, and three older ones that end in `.1` to `.3`.
const FILES: u64 = 4;
/// Lines of one stream that wait for the disk. Beyond this they are dropped and counted.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// The rate limit for logging denials. It applies to each access key, and to all unsigned requests together.
const DENIALS_PER_SECOND: u32 = 10;
/// The most access keys for which suppressed denials are counted.
const COUNTED_MAX: usize = 10_000;
const LINE_BYTES_MAX: usize = 8 << 10;
/// The most resources, and the most parameters, in one line.
const ITEMS_MAX: usize = 100;
/// JSON escaping can make a text six times as long. These limits ensure that a line without its lists always fits.
const REASON_BYTES_MAX: usize = 768;
const NAME_BYTES_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 1024;
const MASK: &str = "****";
/// Input members that are always masked. They belong to Quorate's own operations, which have no model, or their model does not
/// mark them as sensitive.
const SECRET_MEMBERS: [&str; 11] = [
    "Token",
    "Endpoint",
    "endpoint",
    "smtpPassword",
    "smtp",
    "secretAccessKey",
    "token",
    "registrationToken",
    "ExternalId",
    "instanceIdentityDocument",
    "instanceIdentityDocumentSignature",
];

/// A category of audit lines with its own files. Streams rotate separately, so that unauthorized or very frequent calls cannot
/// push out the record of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    Writes,
    /// Reads of secret values, and the console's links and sessions.
    Reads,
    Denials,
}

impl Stream {
    const ALL: [Self; 3] = [Self::Writes, Self::Reads, Self::Denials];

    fn of(record: &AuditRecord<'_>) -> Self {
        match record.action.split_once(':') {
            _ if record.reason.is_some() => Self::Denials,
            Some(("quorate", name)) if name.contains("Console") => Self::Reads,
            Some((_, name)) if name.starts_with("Get") => Self::Reads,
            _ => Self::Writes,
        }
    }

    const fn file(self) -> &'static str {
        match self {
            Self::Writes => "audit.log",
            Self::Reads => "audit-reads.log",
            Self::Denials => "audit-denials.log",
        }
    }

    /// This stream's share of the audit log's disk space.
    const fn share(self, bytes: u64) -> u64 {
        match self {
            Self::Writes => bytes / 4 * 3,
            Self::Reads | Self::Denials => bytes / 8,
        }
    }
}

/// The content of one audit line.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AuditRecord<'a> {
    pub(crate) request_id: &'a str,
    /// `None` if the signature was not accepted.
    pub(crate) principal: Option<&'a str>,
    pub(crate) access_key_id: Option<&'a str>,
    pub(crate) source: Option<IpAddr>,
    pub(crate) action: &'a str,
    pub(crate) resources: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'a str>,
    pub(crate) parameters: Map<String, Value>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    decision: &'static str,
    #[serde(flatten)]
    record: AuditRecord<'a>,
    /// Denials of the same key that were left out since its last line.
    #[serde(rename = "deniedBefore", skip_serializing_if = "Option::is_none")]
    denied_before: Option<u64>,
    /// Resources or parameters were left out.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
}

impl Line<'_> {
    /// Encodes the line as JSON, shortened to at most [`LINE_BYTES_MAX`].
    fn into_bytes(mut self) -> Vec<u8> {
        let record = &mut self.record;
        record.action = shortened(record.action, NAME_BYTES_MAX);
        record.access_key_id = record.access_key_id.map(|id| shortened(id, NAME_BYTES_MAX));
        record.reason = record.reason.map(|why| shortened(why, REASON_BYTES_MAX));
        self.truncated = record.resources.len() > ITEMS_MAX;
        record.resources.truncate(ITEMS_MAX);
        for resource in &mut record.resources {
            *resource = shortened(resource, VALUE_BYTES_MAX);
        }
        loop {
            let bytes = serde_json::to_vec(&self).expect("a line has only string keys");
            let AuditRecord {
                resources,
                parameters,
                ..
            } = &mut self.record;
            if bytes.len() <= LINE_BYTES_MAX || resources.is_empty() && parameters.is_empty() {
                return bytes;
            }
            // The first resource is the most informative, so it is dropped last.
            if resources.len() > parameters.len().max(1) || parameters.is_empty() {
                resources.truncate(resources.len() / 2);
            } else {
                let kept = parameters.len() / 2;
                *parameters = std::mem::take(parameters).into_iter().take(kept).collect();
            }
            self.truncated = true;
        }
    }
}

impl AuditRecord<'_> {
    /// The scalar members of an input. Lists and objects, which hold environments and commands, are masked like sensitive members.
    pub(crate) fn masked(
        model: Option<&Model>,
        operation: &str,
        input: &Map<String, Value>,
    ) -> Map<String, Value> {
        let shown = |(name, value): (&String, &Value)| {
            let is_secret = SECRET_MEMBERS.contains(&name.as_str())
                || model.is_some_and(|model| model.is_sensitive(operation, name));
            let value = match value {
                Value::String(text) if !is_secret => shortened(text, VALUE_BYTES_MAX).into(),
                Value::Bool(_) | Value::Number(_) if !is_secret => value.clone(),
                _ => MASK.into(),
            };
            (shortened(name, NAME_BYTES_MAX).to_owned(), value)
        };
        input.iter().take(ITEMS_MAX).map(shown).collect()
    }
}

fn shortened(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

pub(crate) struct AuditLog {
    directory: PathBuf,
    bytes_max: u64,
    /// The lines that wait for the disk, indexed by stream.
    buffers: [Mutex<Vec<u8>>; Stream::ALL.len()],
    /// Rate-limits denials by access key. The empty key stands for unsigned requests.
    denials: Limiter<String>,
    left_out: Mutex<BTreeMap<String, u64>>,
    /// Signals that a buffer has a line to flush.
    pub(super) recorded: tokio::sync::Notify,
}

impl AuditLog {
    /// An audit log whose files together take about `mib` MiB.
    pub(crate) fn new(data_dir: &Path, mib: u64) -> Self {
        Self {
            directory: data_dir.to_owned(),
            bytes_max: mib.saturating_mul(1 << 20),
            buffers: Default::default(),
            denials: Limiter::new(DENIALS_PER_SECOND, 1000),
            left_out: Mutex::default(),
            recorded: Default::default(),
        }
    }

    pub(crate) fn record(&self, record: AuditRecord<'_>) {
        self.record_at(record, clock::wall());
    }

    fn record_at(&self, record: AuditRecord<'_>, now: Millis) {
        let (stream, mut denied_before) = (Stream::of(&record), None);
        if stream == Stream::Denials {
            // Limit by access key and not by principal, because one key can start any number of sessions.
            let key = record
                .principal
                .map_or("", |arn| record.access_key_id.unwrap_or(arn));
            let mut left_out = self.left_out.lock();
            if !self.denials.admits(key.to_owned(), now) {
                if left_out.len() >= COUNTED_MAX {
                    left_out.pop_first();
                }
                *left_out.entry(key.to_owned()).or_default() += 1;
                return dropped(
                    if key.is_empty() {
                        "unauthenticated"
                    } else {
                        "denials"
                    },
                    1,
                );
            }
            denied_before = left_out.remove(key);
        }
        let line = Line {
            time: format!("{:.3}", clock::timestamp(now)),
            decision: if stream == Stream::Denials {
                "deny"
            } else {
                "allow"
            },
            record,
            denied_before,
            truncated: false,
        };
        let line = line.into_bytes();
        let mut buffer = self.buffers[stream as usize].lock();
        if buffer.len() > BUFFER_BYTES_MAX {
            return dropped("disk", 1);
        }
        buffer.extend(line);
        buffer.push(b'\n');
        self.recorded.notify_one();
    }

    /// Writes what is buffered.
    pub(crate) async fn flush(&self, consensus: &Consensus) {
        for stream in Stream::ALL {
            let lines = std::mem::take(&mut *self.buffers[stream as usize].lock());
            if lines.is_empty() {
                continue;
            }
            let (path, max) = (
                self.directory.join(stream.file()),
                stream.share(self.bytes_max) / FILES,
            );
            let written = consensus.spawn_blocking(move || {
                append(&path, &lines, max).inspect_err(|_| {
                    dropped(
                        "disk",
                        lines.split(|byte| *byte == b'\n').count() as u64 - 1,
                    );
                })
            });
            if let Err(error) = written.await.flatten() {
                let path = self.directory.join(stream.file());
                listener::warn_rarely(&format!("{} cannot be written: {error}", path.display()));
            }
        }
    }
}

fn dropped(reason: &'static str, lines: u64) {
    metrics::counter!("quorate_audit_lines_dropped_total", "reason" => reason).increment(lines);
}

fn append(path: &Path, lines: &[u8], file_bytes_max: u64) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.len() >= file_bytes_max) {
        let numbered = |number: u64| path.with_added_extension(number.to_string());
        for number in (1..FILES - 1)
            .rev()
            .filter(|number| numbered(*number).exists())
        {
            fs::rename(numbered(number), numbered(number + 1))?;
        }
        fs::rename(path, numbered(1))?;
    }
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?
        .write_all(lines)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FILE: &str = Stream::Writes.file();

    fn lines(log: &AuditLog, stream: Stream) -> Vec<String> {
        let text = String::from_utf8(log.buffers[stream as usize].lock().clone()).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_line_is_bounded_whatever_the_caller_sends() {
        let (log, text) = (AuditLog::new(Path::new(""), 1), "\u{1}".repeat(5000));
        let input = (0..200)
            .map(|n| (format!("{n}{text}"), text.as_str().into()))
            .collect();
        log.record(AuditRecord {
            access_key_id: Some(&text),
            action: &text,
            resources: vec![&text; 500],
            reason: Some(&text),
            parameters: AuditRecord::masked(None, "", &input),
            ..AuditRecord::default()
        });
        let line = lines(&log, Stream::Denials).remove(0);
        assert!(line.len() <= LINE_BYTES_MAX && line.ends_with(r#""truncated":true}"#));
    }

    #[test]
    fn a_flood_of_denials_is_counted_and_hides_no_other_line() {
        let log = AuditLog::new(Path::new(""), 1);
        let record = |key, action, reason, at| {
            let record = AuditRecord {
                principal: Some("user"),
                access_key_id: Some(key),
                action,
                reason,
                ..AuditRecord::default()
            };
            log.record_at(record, Millis(at));
        };
        (0..100).for_each(|at| record("flood", "ecs:RunTask", Some("no"), at));
        record("other", "ecs:RunTask", Some("no"), 100);
        record("flood", "quorate:CreateConsoleLink", None, 100);
        record("other", "ssm:GetParameter", None, 100);
        record("other", "ecs:RunTask", None, 100);
        record("flood", "ecs:RunTask", Some("no"), 1000);
        assert_eq!(Stream::ALL.map(|it| lines(&log, it).len()), [1, 2, 12]);
        assert!(lines(&log, Stream::Denials)[11].contains(r#""deniedBefore":90"#));
    }

    #[test]
    fn rotation_keeps_the_newest_four_files() {
        let directory = tempfile::tempdir().unwrap();
        for line in ["a", "b", "c", "d", "e"] {
            append(&directory.path().join(FILE), line.as_bytes(), 1).unwrap();
        }
        let read = |suffix| {
            fs::read_to_string(directory.path().join(format!("{FILE}{suffix}"))).unwrap_or_default()
        };
        assert_eq!(
            ["", ".1", ".2", ".3", ".4"].map(read),
            ["e", "d", "c", "b", ""]
        );
    }

    #[test]
    fn secrets_and_nested_members_are_masked() {
        let cases = [
            (
                "secretsmanager",
                "CreateSecret",
                json!({"Name": "db", "SecretString": "hidden", "SecretBinary": "hidden"}),
            ),
            (
                "ssm",
                "PutParameter",
                json!({"Name": "db", "Value": "hidden"}),
            ),
            (
                "ecs",
                "RunTask",
                json!({"cluster": "db", "overrides": {"environment": "hidden"}}),
            ),
            (
                "quorate",
                "UseJoinToken",
                json!({"role": "db", "token": "hidden", "registrationToken": "hidden"}),
            ),
        ];
        for (service, name, input) in cases {
            let model = quorate_services::find(service, name).unwrap().model();
            let text = Value::from(AuditRecord::masked(model, name, input.as_object().unwrap()))
                .to_string();
            assert!(text.contains("db") && !text.contains("hidden"), "{text}");
        }
    }
}
