//! Delivers the proxy's access log to the S3 buckets that balancers name, in the format and under the keys that AWS uses.
//!
//! ```text
//! access.log --(cursor)--> access-spool/FILE --(PUT)--> BUCKET/PREFIX/AWSLogs/...
//! ```
//!
//! The spool keeps one unreachable bucket from delaying the other buckets. An object's key follows from its position in the log, so
//! a step that is repeated after a crash overwrites the same object.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::config::Config;
use crate::connection::identity::Identity;
use crate::s3::S3;

const INTERVAL: Duration = Duration::from_secs(30);
/// The most bytes of the log that are converted at once.
const CHUNK_BYTES: u64 = 8 << 20;
/// While the spool is larger, the log is not read, so its rotation drops the oldest lines.
const SPOOL_MAX_BYTES: u64 = 256 << 20;
/// An object that its bucket has refused for this long is dropped.
const RETRY_FOR: Duration = Duration::from_secs(24 * 3600);
const CURSOR: &str = "access.cursor";
const SPOOL: &str = "access-spool";

/// The position up to which the log is in the spool.
#[derive(Default, Serialize, Deserialize)]
struct Cursor {
    inode: u64,
    offset: u64,
}

/// A line of the proxy's log. The line of a TCP connection has no method.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Entry {
    s3: Option<Destination>,
    time: jiff::Timestamp,
    client: String,
    target: Option<String>,
    seconds: f64,
    port: u16,
    status: u16,
    method: Option<String>,
    host: Option<String>,
    path: Option<String>,
    protocol: String,
    is_tls: bool,
    user_agent: Option<String>,
    trace_id: Option<String>,
}

#[derive(Clone, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    bucket: String,
    prefix: String,
    /// The balancer's ARN.
    arn: String,
}

/// Delivers logs until the handle is dropped.
pub(crate) fn start(s3: S3, config: &Config, identity: &Identity) -> AbortOnDropHandle<()> {
    let directory = config.data_dir.join(crate::network::dataplane::DIRECTORY);
    AbortOnDropHandle::new(tokio::spawn(deliver(
        s3,
        directory,
        identity.registration_token().to_owned(),
    )))
}

/// `machine` is any text that differs between machines. It only goes into a hash.
async fn deliver(s3: S3, directory: PathBuf, machine: String) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (place, name) = (directory.clone(), machine.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || spool(&place, &name)).await {
            warn!(%error, "the access log cannot be prepared for S3");
        }
        upload(&s3, &directory.join(SPOOL)).await;
    }
}

fn spooled(spool: &Path) -> Vec<(PathBuf, fs::Metadata)> {
    let entries = fs::read_dir(spool).into_iter().flatten().flatten();
    let files = entries.filter_map(|it| Some((it.path(), it.metadata().ok()?)));
    files
        .filter(|(path, _)| path.extension().is_some_and(|it| it == "gz"))
        .collect()
}

/// Moves the new lines of the log into the spool. A spool file has the object's ARN on its first line, and then the object.
fn spool(directory: &Path, machine: &str) -> io::Result<()> {
    let stored = fs::read(directory.join(CURSOR)).unwrap_or_default();
    let mut cursor: Cursor = serde_json::from_slice(&stored).unwrap_or_default();
    // The current file is opened first. If it is rotated meanwhile, both names lead to one file, which is read only once.
    let current = File::open(directory.join("access.log")).ok();
    let mut files = Vec::new();
    for file in File::open(directory.join("access.log.1"))
        .ok()
        .into_iter()
        .chain(current)
    {
        files.push((file.metadata()?.ino(), file));
    }
    let first = files
        .iter()
        .position(|(inode, _)| *inode == cursor.inode)
        .unwrap_or(0);
    for (inode, mut file) in files.drain(first..) {
        if inode != cursor.inode || file.metadata()?.len() < cursor.offset {
            cursor = Cursor { inode, offset: 0 };
        }
        loop {
            if spooled(&directory.join(SPOOL))
                .iter()
                .map(|(_, it)| it.len())
                .sum::<u64>()
                > SPOOL_MAX_BYTES
            {
                return Err(io::Error::other(
                    "the buckets have not accepted the earlier logs, and the spool is full",
                ));
            }
            let mut chunk = Vec::new();
            file.seek(SeekFrom::Start(cursor.offset))?;
            (&mut file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            let Some(end) = chunk.iter().rposition(|it| *it == b'\n') else {
                break;
            };
            let id =
                hex::encode(&Sha256::digest(format!("{machine} {inode} {}", cursor.offset))[..8]);
            for (arn, text) in objects(&chunk[..end], &id) {
                let mut encoder =
                    GzEncoder::new(format!("{arn}\n").into_bytes(), flate2::Compression::fast());
                encoder.write_all(text.as_bytes())?;
                fs::create_dir_all(directory.join(SPOOL))?;
                let name = format!("{}.gz", hex::encode(Sha256::digest(&arn)));
                quorate_files::write_private(
                    &directory.join(SPOOL).join(name),
                    &encoder.finish()?,
                )?;
            }
            cursor.offset += end as u64 + 1;
            quorate_files::write_private(&directory.join(CURSOR), &serde_json::to_vec(&cursor)?)?;
        }
    }
    Ok(())
}

/// The ARN and the text of one object for each balancer in `lines`.
fn objects(lines: &[u8], id: &str) -> Vec<(String, String)> {
    let mut by_balancer = BTreeMap::new();
    for line in lines.split(|it| *it == b'\n') {
        let Ok(mut entry) = serde_json::from_slice::<Entry>(line) else {
            continue;
        };
        let Some(destination) = entry.s3.take() else {
            continue;
        };
        let text = entry.formatted(destination.balancer());
        let (_, lines) = by_balancer
            .entry(destination)
            .or_insert((entry.time, String::new()));
        lines.push_str(&text);
    }
    by_balancer
        .into_iter()
        .map(|(destination, (time, text))| (destination.object(time, id), text))
        .collect()
}

impl Destination {
    /// Such as `app/NAME/ID`.
    fn balancer(&self) -> &str {
        self.arn.split_once(":loadbalancer/").unwrap_or_default().1
    }

    fn object(&self, time: jiff::Timestamp, id: &str) -> String {
        let field = |place| self.arn.split(':').nth(place).unwrap_or_default();
        let (region, account) = (field(3), field(4));
        let prefix = self.prefix.trim_matches('/');
        let folder = format!(
            "{prefix}/AWSLogs/{account}/elasticloadbalancing/{region}/{}",
            time.strftime("%Y/%m/%d")
        );
        let name = format!(
            "{account}_elasticloadbalancing_{region}_{}_{}",
            self.balancer().replace('/', "."),
            time.strftime("%Y%m%dT%H%MZ")
        );
        format!(
            "arn:aws:s3:::{}/{}/{name}_0.0.0.0_{id}.log.gz",
            self.bucket,
            folder.trim_start_matches('/')
        )
    }
}

/// A client's text as a quoted field. As in AWS, quotes and control characters become `\xHH`.
fn quoted(text: Option<&str>) -> String {
    let escaped = |it: char| {
        if it.is_control() || "\"\\".contains(it) {
            format!("\\x{:02X}", u32::from(it))
        } else {
            it.to_string()
        }
    };
    format!(
        "\"{}\"",
        String::from_iter(text.unwrap_or("-").chars().map(escaped))
    )
}

impl Entry {
    /// A line as an Application or a Network Load Balancer writes it. A value that the proxy does not record is `-`, or 0 if it is a size.
    fn formatted(&self, balancer: &str) -> String {
        let Self {
            client,
            status,
            seconds,
            port,
            ..
        } = self;
        let (time, target) = (
            format!("{:.6}", self.time),
            self.target.as_deref().unwrap_or("-"),
        );
        let Some(method) = &self.method else {
            return format!(
                "tcp 2.0 {time} {balancer} - {client} {target} {:.0} - 0 0 - - - - - - - - - - {time}\n",
                seconds * 1000.0
            );
        };
        let scheme = if self.is_tls { "https" } else { "http" };
        let kind = if self.is_tls && self.protocol == "HTTP/2.0" {
            "h2"
        } else {
            scheme
        };
        let (host, path) = (
            self.host.as_deref().unwrap_or("-"),
            self.path.as_deref().unwrap_or("/"),
        );
        let request = quoted(Some(&format!(
            "{method} {scheme}://{host}:{port}{path} {}",
            self.protocol
        )));
        let (times, target_status) = match self.target {
            Some(_) => (format!("0.000 {seconds:.3} 0.000"), status.to_string()),
            None => ("-1 -1 -1".to_owned(), "-".to_owned()),
        };
        let (agent, trace) = (
            quoted(self.user_agent.as_deref()),
            quoted(self.trace_id.as_deref()),
        );
        format!(
            "{kind} {time} {balancer} {client} {target} {times} {status} {target_status} 0 0 {request} {agent} - - - {trace} \"-\" \"-\" - {time} \"-\" \"-\" \"-\" \"{target}\" \"{target_status}\" \"-\" \"-\" -\n"
        )
    }
}

/// Sends the spool's files. After a failure, the other files for that bucket wait for the next round.
async fn upload(s3: &S3, spool: &Path) {
    let mut failing = BTreeSet::new();
    for (path, metadata) in spooled(spool) {
        let Ok(mut object) = tokio::fs::read(&path).await else {
            continue;
        };
        let head = object
            .iter()
            .position(|it| *it == b'\n')
            .map_or(0, |it| it + 1);
        let arn = String::from_utf8_lossy(object.drain(..head).as_slice())
            .trim_end()
            .to_owned();
        let bucket = arn.split('/').next().unwrap_or_default().to_owned();
        let mut is_done = metadata
            .modified()
            .is_ok_and(|at| at.elapsed().is_ok_and(|it| it > RETRY_FOR));
        if !failing.contains(&bucket) {
            match s3.write(&arn, object).await {
                Ok(()) => is_done = true,
                Err(error) => {
                    warn!(
                        bucket,
                        error, "an access log was not delivered; it is retried for a day"
                    );
                    failing.insert(bucket);
                }
            }
        }
        if is_done && let Err(error) = tokio::fs::remove_file(&path).await {
            warn!(%error, "a delivered access log cannot be removed from the spool");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(path: &str) -> String {
        let s3 = serde_json::json!({"bucket": "logs", "prefix": "shop", "arn": "arn:aws:elasticloadbalancing:eu-west-1:123:loadbalancer/app/web/9f"});
        let entry = serde_json::json!({"s3": s3, "time": "2027-01-03T10:20:30Z", "client": "192.0.2.1:5", "target": "10.0.0.2:80", "seconds": 0.25, "port": 80,
            "status": 200, "method": "GET", "host": "shop.test", "path": path, "protocol": "HTTP/1.1", "userAgent": "a\"b"});
        format!("{entry}\n")
    }

    #[test]
    fn an_object_has_the_key_and_the_format_of_aws() {
        let [(arn, text)] = &objects(line("/a").as_bytes(), "id")[..] else {
            panic!("one object")
        };
        assert_eq!(
            arn,
            "arn:aws:s3:::logs/shop/AWSLogs/123/elasticloadbalancing/eu-west-1/2027/01/03/123_elasticloadbalancing_eu-west-1_app.web.9f_20270103T1020Z_0.0.0.0_id.log.gz"
        );
        let start = r#"http 2027-01-03T10:20:30.000000Z app/web/9f 192.0.2.1:5 10.0.0.2:80 0.000 0.250 0.000 200 200 0 0 "GET http://shop.test:80/a HTTP/1.1" "a\x22b" "#;
        assert!(text.starts_with(start), "{text}");
    }

    #[test]
    fn every_line_is_spooled_once_across_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name| directory.path().join(name);
        fs::write(at("access.log"), line("/1") + "{\"unfinished").unwrap();
        spool(directory.path(), "m").unwrap();
        fs::write(at("access.log"), line("/1") + &line("/2")).unwrap();
        fs::rename(at("access.log"), at("access.log.1")).unwrap();
        fs::write(at("access.log"), line("/3")).unwrap();
        spool(directory.path(), "m").unwrap();
        spool(directory.path(), "m").unwrap();
        let mut text = String::new();
        for (path, _) in spooled(&at(SPOOL)) {
            let bytes = fs::read(path).unwrap();
            let object = bytes.splitn(2, |it| *it == b'\n').nth(1).unwrap();
            flate2::read::GzDecoder::new(object)
                .read_to_string(&mut text)
                .unwrap();
        }
        assert_eq!(
            ["80/1 ", "80/2 ", "80/3 "].map(|it| text.matches(it).count()),
            [1; 3]
        );
    }
}
