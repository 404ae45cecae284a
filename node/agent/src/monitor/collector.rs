//! Reads one container's output into its spool (its on-disk log buffer). After a restart it resumes at the checkpoint in the last block.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use prost::Message as _;
use quorate_logstore::BLOCK_BYTES;
use quorate_proto::monitoring::{Block, Source};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::assembler::{Assembler, AssemblerState};
use super::files::{Follower, Position, Read};
use super::spools::SharedSpool;
use super::{Monitor, local_log};
use crate::clock;
use crate::runtime::access::{Container, LogSource, Piece, Pieces};

/// The poll interval once all output has been read. It delays a line by half of this time on average.
const POLL: Duration = Duration::from_millis(200);
/// After this many empty reads, no multiline event is open. The container counts as quiet, and is read when its files change.
const QUIET_AFTER: u32 = 10;
/// A quiet container's files are still read after this many poll intervals, because a file may be rewritten to the same size.
const QUIET_POLLS: u32 = 150;
/// The poll interval for a container that writes so fast that small files could be rotated away within `POLL`.
const BUSY_POLL: Duration = Duration::from_millis(20);
const BUSY_BYTES: usize = 32 << 10;
const RETRY: Duration = Duration::from_secs(1);
/// Holds any record of `json-file`: 16 KiB of text, which escaping can make six times as long.
const JSON_READ_BYTES: usize = 128 << 10;
/// The read size for plain text. Replacing invalid UTF-8 can triple the size, and the block must stay within its limit.
const PLAIN_READ_BYTES: usize = 64 << 10;

/// How far one stream has been read through the engine's API: the last time, and the number of pieces with that time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
struct EnginePosition {
    #[prost(int64, tag = "1")]
    time_ns: i64,
    #[prost(uint64, tag = "2")]
    pieces: u64,
}

/// The collector's read position, which is stored with each block.
#[derive(Clone, PartialEq, prost::Message)]
struct Checkpoint {
    #[prost(message, optional, tag = "1")]
    assembler: Option<AssemblerState>,
    #[prost(message, repeated, tag = "2")]
    files: Vec<Position>,
    #[prost(message, repeated, tag = "3")]
    engine: Vec<EnginePosition>,
    /// The time of the container exit up to which all output has been collected.
    #[prost(int64, optional, tag = "4")]
    exited_at_ms: Option<i64>,
}

#[derive(Deserialize)]
struct JsonRecord<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    stream: &'a str,
    time: &'a str,
}

/// Reads log files and appends to the spool. Its methods do blocking I/O.
struct Collector {
    source: Source,
    spool: SharedSpool,
    assembler: Assembler,
    /// The log files: one for a Docker container, two for a process, and none if output comes through the engine's API.
    followers: Vec<Follower>,
    /// The file is in the format of Docker's `local` log driver.
    is_local: bool,
    engine: [EnginePosition; 2],
    exited_at_ms: Option<i64>,
    /// A block that could not be written to the spool. Reading pauses until the write succeeds.
    unwritten: Option<Block>,
}

/// The engine's stream, for a container whose files cannot be read.
#[derive(Default)]
struct EngineReader {
    /// The open stream, and the container's exit time as it was known when the stream was opened.
    open: Option<(Pieces, Option<i64>)>,
    seen: [EnginePosition; 2],
}

/// Collects until the container is removed and its files are read. `progress` receives the time of each exit once all earlier
/// output is in the spool.
pub(super) async fn run(
    monitor: Arc<Monitor>,
    mut container: watch::Receiver<Container>,
    progress: watch::Sender<Option<i64>>,
) {
    let mut has_warned = false;
    while let Err(error) = collect(&monitor, &mut container, &progress).await {
        if container.has_changed().is_err() {
            return;
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(container = %container.borrow().tag.key, %error, "a container's output cannot be collected; retrying");
        }
        sleep(RETRY).await;
    }
}

async fn collect(
    monitor: &Arc<Monitor>,
    container: &mut watch::Receiver<Container>,
    progress: &watch::Sender<Option<i64>>,
) -> io::Result<()> {
    let (own, first) = (Arc::clone(monitor), container.borrow().clone());
    let id = first.runtime_id.clone();
    let source = monitor
        .access
        .log_source(&id)
        .await
        .map_err(io::Error::other)?;
    let mut collector =
        Box::new(blocking(monitor, move || Collector::open(&own, &first, source)).await??);
    let (mut engine, mut empty_reads) = (EngineReader::default(), 0_u32);
    loop {
        let is_gone = container.has_changed().is_err();
        let reported_exit = container.borrow_and_update().exited_at_ms;
        let exit = collector.exit_to_collect(reported_exit, is_gone);
        let is_spooled = collector.unwritten.is_none();
        let is_exit_collected = exit.is_some() && exit == collector.exited_at_ms;
        if is_exit_collected && is_spooled {
            collector.close_files();
            progress.send_replace(exit);
            if is_gone || container.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        let has_files = !collector.followers.is_empty();
        let uses_engine = !has_files && is_spooled;
        let (pieces, exit) = if uses_engine {
            engine
                .read(monitor, &id, &collector.engine, exit, is_gone)
                .await
        } else if has_files {
            (Vec::new(), exit)
        } else {
            // The engine's stream may still hold output, so the exit must not be recorded yet.
            (Vec::new(), None)
        };
        let read;
        (read, collector) =
            blocking(monitor, move || (collector.step(pieces, exit), collector)).await?;
        let read = read?;
        empty_reads = if read == 0 {
            empty_reads.saturating_add(1)
        } else {
            0
        };
        let pause = if collector.unwritten.is_some() {
            Some(RETRY)
        } else if exit.is_some() {
            None
        } else if uses_engine {
            engine.pause()
        } else {
            pause_after_file_read(read)
        };
        let Some(pause) = pause else { continue };
        // An exit ends the pause.
        if is_gone {
            sleep(pause).await;
        } else if pause == POLL && empty_reads >= QUIET_AFTER {
            tokio::select! { _ = container.changed() => {}, () = until_written(monitor, &collector.followers) => {} }
        } else {
            let _ = timeout(pause, container.changed()).await;
        }
    }
}

/// The pause after a read of `bytes` from the log files; `None` if the files may hold more.
fn pause_after_file_read(bytes: usize) -> Option<Duration> {
    if bytes >= BLOCK_BYTES {
        None
    } else if bytes >= BUSY_BYTES {
        Some(BUSY_POLL)
    } else {
        Some(POLL)
    }
}

/// Waits until a file changes, by inotify if possible.
async fn until_written(monitor: &Monitor, followers: &[Follower]) {
    let paths: Vec<_> = followers.iter().map(Follower::path).collect();
    // The sizes are checked after the watch has begun, so that no write is missed.
    if let Some(watch) = monitor.write_events.watch(&paths)
        && followers.iter().all(Follower::is_at_end)
    {
        let _ = timeout(POLL * QUIET_POLLS, watch.changed()).await;
        return;
    }
    // Polls are aligned to the wall clock, so that all quiet containers share one wakeup.
    for _ in 0..QUIET_POLLS {
        sleep(
            POLL - Duration::from_millis(clock::wall_ms().unsigned_abs() % POLL.as_millis() as u64),
        )
        .await;
        if !followers.iter().all(Follower::is_at_end) {
            return;
        }
    }
}

async fn blocking<T: Send + 'static>(
    monitor: &Monitor,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let _turn = monitor
        .collecting
        .acquire()
        .await
        .map_err(io::Error::other)?;
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
}

impl EngineReader {
    /// The pause before a closed stream is opened again. An open stream needs none, because [`Self::read`] waits for output.
    fn pause(&self) -> Option<Duration> {
        self.open.is_none().then_some(RETRY)
    }

    /// Returns the pieces that arrive within one poll interval. Also returns `exit` if all output up to that exit has been read.
    async fn read(
        &mut self,
        monitor: &Monitor,
        id: &str,
        done: &[EnginePosition; 2],
        exit: Option<i64>,
        is_gone: bool,
    ) -> (Vec<(Piece, EnginePosition)>, Option<i64>) {
        let (stream, opened_at_exit) = self.open.get_or_insert_with(|| {
            self.seen = Default::default();
            // Start a second early: stdout and stderr are timestamped separately, so their pieces can be slightly out of order.
            (
                monitor.access.follow(
                    id,
                    (done[0].time_ns.max(done[1].time_ns) / 1_000_000_000 - 1).max(0),
                ),
                exit,
            )
        });
        let (deadline, mut pieces, mut bytes) = (Instant::now() + POLL, Vec::new(), 0);
        while bytes < PLAIN_READ_BYTES {
            let mut piece = match timeout_at(deadline, stream.next()).await {
                Ok(Some(Ok(piece))) => piece,
                Ok(ended) => {
                    let is_complete = is_gone || ended.is_none() && *opened_at_exit == exit;
                    self.open = None;
                    return (pieces, exit.filter(|_| is_complete));
                }
                Err(_) => break,
            };
            let (seen, done) = (
                &mut self.seen[usize::from(piece.is_stderr)],
                done[usize::from(piece.is_stderr)],
            );
            *seen = if piece.time_ns > seen.time_ns {
                EnginePosition {
                    time_ns: piece.time_ns,
                    pieces: 1,
                }
            } else {
                EnginePosition {
                    pieces: seen.pieces + 1,
                    ..*seen
                }
            };
            if *seen > done {
                // Only a terminal's output comes in larger pieces.
                if piece.text.len() > PLAIN_READ_BYTES {
                    piece.text = [&piece.text[..PLAIN_READ_BYTES], b" [quorate: truncated]\n"]
                        .concat()
                        .into();
                }
                bytes += piece.text.len() + 1;
                pieces.push((piece, *seen));
            }
        }
        (pieces, None)
    }
}

impl Collector {
    fn open(monitor: &Monitor, container: &Container, source: LogSource) -> io::Result<Self> {
        let (spool, newest) = monitor.spools.claim(&container.runtime_id)?;
        let checkpoint = Checkpoint::decode(
            newest
                .and_then(|block| block.header)
                .unwrap_or_default()
                .checkpoint,
        )?;
        let is_local = matches!(source, LogSource::Local(..));
        let (paths, files) = match source {
            LogSource::JsonFile(path, files) | LogSource::Local(path, files) => (vec![path], files),
            LogSource::Plain(paths, files) => (paths.into(), files),
            LogSource::Engine => (Vec::new(), 0),
        };
        let (tag, followers) = (&container.tag, paths.into_iter().enumerate());
        Ok(Self {
            source: Source {
                stream: container.runtime_id.clone(),
                service: tag.service.clone(),
                task: tag.key.task.to_string(),
                container: tag.key.container.clone(),
                ..Source::default()
            },
            spool,
            assembler: Assembler::new(
                checkpoint.assembler.unwrap_or_default(),
                &tag.multiline_pattern,
                clock::wall_ms(),
            ),
            followers: followers
                .map(|(place, path)| {
                    Follower::new(
                        path,
                        files,
                        checkpoint.files.get(place).cloned().unwrap_or_default(),
                    )
                })
                .collect(),
            engine: checkpoint.engine.try_into().unwrap_or_default(),
            exited_at_ms: checkpoint.exited_at_ms,
            unwritten: None,
            is_local,
        })
    }

    /// The exit up to which output is collected. Collection ends only at an exit, so a removed container always counts as exited.
    fn exit_to_collect(&self, reported_exit: Option<i64>, is_gone: bool) -> Option<i64> {
        if is_gone && reported_exit.is_none() {
            return Some(self.exited_at_ms.unwrap_or_else(clock::wall_ms));
        }
        reported_exit
    }

    fn close_files(&mut self) {
        self.followers.iter_mut().for_each(Follower::close);
    }

    /// Reads up to a block and appends it. Returns the bytes read, at least [`BLOCK_BYTES`] if there may be more.
    fn step(
        &mut self,
        pieces: Vec<(Piece, EnginePosition)>,
        exit: Option<i64>,
    ) -> io::Result<usize> {
        if !self.write() {
            return Ok(0);
        }
        for (piece, position) in pieces {
            self.assembler
                .feed(piece.time_ns / 1_000_000, piece.is_stderr, &piece.text);
            self.engine[usize::from(piece.is_stderr)] = position;
        }
        let (bytes, is_at_end) = self.read_files()?;
        if is_at_end {
            self.assembler.idle(clock::wall_ms());
        }
        self.flush();
        // The end marker gets its own block, because the unfinished lines that it flushes can be large.
        if let Some(exit) = exit.filter(|_| is_at_end && self.unwritten.is_none()) {
            self.assembler.end(exit);
            self.exited_at_ms = Some(exit);
            self.flush();
        }
        Ok(if is_at_end {
            bytes
        } else {
            bytes.max(BLOCK_BYTES)
        })
    }

    /// Returns the number of bytes read, and whether all files are at their end.
    fn read_files(&mut self) -> io::Result<(usize, bool)> {
        let (count, mut total, mut idle) = (self.followers.len(), 0, 0);
        let mut buffer = vec![0; [0, JSON_READ_BYTES, PLAIN_READ_BYTES][count]];
        // A record without an end in a full buffer is garbage, and is skipped.
        let whole_records = |bytes: &[u8]| {
            bytes
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(bytes.len() / JSON_READ_BYTES * JSON_READ_BYTES, |last| {
                    last + 1
                })
        };
        for place in (0..count).cycle() {
            if idle == count || self.assembler.block.is_full() || total >= 4 * BLOCK_BYTES {
                break;
            }
            let follower = &mut self.followers[place];
            let read = follower.read(&mut buffer, |bytes| {
                if self.is_local {
                    local_log::whole_records(bytes)
                } else if count == 1 {
                    whole_records(bytes)
                } else {
                    bytes.len()
                }
            })?;
            idle = if read == Read::End { idle + 1 } else { 0 };
            match read {
                Read::Data { bytes, modified_ms } => {
                    if self.is_local {
                        local_log::feed(&mut self.assembler, &buffer[..bytes], modified_ms);
                    } else if count == 1 {
                        feed_json(&mut self.assembler, &buffer[..bytes], modified_ms);
                    } else {
                        self.assembler
                            .feed(modified_ms, place == 1, &buffer[..bytes]);
                    }
                    total += bytes;
                }
                Read::Gap => self.assembler.gap(None, follower.created_ms()),
                Read::Dropped(lines) => self.assembler.gap(Some(lines), follower.created_ms()),
                Read::End => {}
            }
        }
        Ok((total, idle == count))
    }

    fn flush(&mut self) {
        if self.assembler.block.is_empty() {
            return;
        }
        let checkpoint = Checkpoint {
            assembler: Some(self.assembler.state.clone()),
            files: self
                .followers
                .iter()
                .map(|follower| follower.position.clone())
                .collect(),
            engine: self.engine.into(),
            exited_at_ms: self.exited_at_ms,
        };
        let mut block = std::mem::take(&mut self.assembler.block).finish(self.source.clone(), 0);
        block.header.get_or_insert_default().checkpoint = checkpoint.encode_to_vec().into();
        self.unwritten = Some(block);
        self.write();
    }

    /// Tries to append the pending block to the spool. Returns whether nothing is left to write.
    fn write(&mut self) -> bool {
        self.unwritten
            .take_if(|block| self.spool.append(block).is_ok());
        self.unwritten.is_none()
    }
}

fn feed_json(assembler: &mut Assembler, records: &[u8], modified_ms: i64) {
    let (mut unreadable, mut last) = (0, ("", modified_ms));
    for record in records.split_inclusive(|byte| *byte == b'\n') {
        let Ok(JsonRecord { log, stream, time }) = serde_json::from_slice(record) else {
            unreadable += 1;
            continue;
        };
        // Parsing the time costs as much as the rest, and most lines of a flood share their millisecond.
        let millisecond = time.get(..23).unwrap_or(time);
        if millisecond != last.0 {
            last = (
                millisecond,
                time.parse().map_or(last.1, jiff::Timestamp::as_millisecond),
            );
        }
        assembler.feed(last.1, stream == "stderr", log.as_bytes());
    }
    if unreadable > 0 {
        assembler.notice(
            &format!("{unreadable} lines were dropped: Docker's log file is damaged"),
            last.1,
        );
    }
}
