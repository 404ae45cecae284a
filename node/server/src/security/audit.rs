//! The audit log: one JSON line for each write and each denial. Lines are buffered, so a slow disk delays no call.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quorate_aws::model::Model;
use quorate_raft::Consensus;
use serde::Serialize;
use serde_json::{Map, Value};

use super::listener;
use crate::clock;

const FILE: &str = "audit.log";
/// `audit.log`, and `audit.log.1` to `audit.log.3`.
const FILES: u64 = 4;
/// Lines that wait for the disk. Beyond this they are dropped and counted.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// Unsigned requests cost their sender nothing, so only this many a second are logged.
const UNAUTHENTICATED_PER_SECOND: u32 = 10;
const RESOURCES_MAX: usize = 100;
const TEXT_CHARS_MAX: usize = 1024;
const MASK: &str = "****";
/// Members of Quorate's own operations, which have no model, and members that a model does not mark.
const SECRET_MEMBERS: [&str; 5] = [
    "token",
    "registrationToken",
    "ExternalId",
    "instanceIdentityDocument",
    "instanceIdentityDocumentSignature",
];

/// One line.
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
                Value::String(text) if !is_secret => shortened(text).into(),
                Value::Bool(_) | Value::Number(_) if !is_secret => value.clone(),
                _ => MASK.into(),
            };
            (shortened(name).to_owned(), value)
        };
        input.iter().take(RESOURCES_MAX).map(shown).collect()
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_CHARS_MAX)]
}

pub(crate) struct AuditLog {
    path: PathBuf,
    file_bytes_max: u64,
    buffer: Mutex<Vec<u8>>,
    /// A second, and the unauthenticated requests that were logged in it.
    unauthenticated: Mutex<(u64, u32)>,
}

impl AuditLog {
    /// All its files together take about `mib`.
    pub(crate) fn new(data_dir: &Path, mib: u64) -> Self {
        Self {
            path: data_dir.join(FILE),
            file_bytes_max: mib.saturating_mul(1 << 20) / FILES,
            buffer: Mutex::default(),
            unauthenticated: Mutex::default(),
        }
    }

    pub(crate) fn record(&self, mut record: AuditRecord<'_>) {
        let now = clock::wall();
        if record.principal.is_none() && !self.admits_unauthenticated(now.0 / 1000) {
            return dropped("unauthenticated", 1);
        }
        record.resources.truncate(RESOURCES_MAX);
        record
            .resources
            .iter_mut()
            .for_each(|resource| *resource = shortened(resource));
        (record.action, record.reason) = (shortened(record.action), record.reason.map(shortened));
        let line = Line {
            time: format!("{:.3}", clock::timestamp(now)),
            decision: if record.reason.is_some() {
                "deny"
            } else {
                "allow"
            },
            record,
        };
        let line = serde_json::to_vec(&line).expect("a line has only string keys");
        let mut buffer = self.buffer.lock();
        if buffer.len() > BUFFER_BYTES_MAX {
            return dropped("disk", 1);
        }
        buffer.extend(line);
        buffer.push(b'\n');
    }

    fn admits_unauthenticated(&self, second: u64) -> bool {
        let mut seen = self.unauthenticated.lock();
        *seen = (
            second,
            if seen.0 == second {
                seen.1.saturating_add(1)
            } else {
                1
            },
        );
        seen.1 <= UNAUTHENTICATED_PER_SECOND
    }

    /// Writes what is buffered.
    pub(crate) async fn flush(&self, consensus: &Consensus) {
        let lines = std::mem::take(&mut *self.buffer.lock());
        if lines.is_empty() {
            return;
        }
        let (path, max) = (self.path.clone(), self.file_bytes_max);
        let written = consensus.spawn_blocking(move || {
            append(&path, &lines, max).inspect_err(|_| {
                dropped(
                    "disk",
                    lines.split(|byte| *byte == b'\n').count() as u64 - 1,
                );
            })
        });
        if let Err(error) = written.await.flatten() {
            listener::warn_rarely(&format!(
                "{} cannot be written: {error}",
                self.path.display()
            ));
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
            let model = quorate_api::find(service, name).unwrap().model();
            let text = Value::from(AuditRecord::masked(model, name, input.as_object().unwrap()))
                .to_string();
            assert!(text.contains("db") && !text.contains("hidden"), "{text}");
        }
    }
}
