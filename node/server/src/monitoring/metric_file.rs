//! Keeps a copy of this node's metrics in its data directory, so that they survive a restart of all nodes.
//!
//! The file has a header and then length-delimited `SeriesList` messages, each followed by its CRC-32C.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message as _;
use quorate_proto::monitoring::{SeriesList, SeriesQuery};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Monitor;

const FILE: &str = "metrics";
const HEADER: &[u8] = b"quorate metrics 1\n";
/// The series that are copied while the store is locked.
const PAGE: u32 = 100;
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// A large file is written less often, so that it takes no more than this of the disk's bandwidth.
const BYTES_PER_S: u64 = 256 << 10;

impl Monitor {
    /// Loads the file, and then writes it periodically.
    pub(super) async fn keep_metric_file(self: &Arc<Self>) {
        let this = Arc::clone(self);
        if let Ok(Err(error)) = spawn_blocking(move || this.load_metrics()).await {
            tracing::warn!(%error, "cannot read all stored metrics");
        }
        self.is_metric_file_loaded.store(true, Ordering::Relaxed);
        let mut bytes = 0;
        loop {
            sleep(SAVE_EVERY.max(Duration::from_secs(bytes / BYTES_PER_S))).await;
            bytes = self.save_metrics().await;
        }
    }

    /// Writes the file, and returns its size.
    pub(crate) async fn save_metrics(self: &Arc<Self>) -> u64 {
        if !self.is_metric_file_loaded.load(Ordering::Relaxed) {
            return 0;
        }
        let this = Arc::clone(self);
        let written = spawn_blocking(move || this.write_metrics()).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        written
            .inspect_err(|error| tracing::warn!(%error, "cannot store the metrics"))
            .unwrap_or(0)
    }

    fn write_metrics(&self) -> io::Result<u64> {
        let _turn = self.metric_file_turn.lock();
        let mut bytes = HEADER.to_vec();
        let mut query = SeriesQuery {
            limit: PAGE,
            has_buckets: true,
            ..SeriesQuery::default()
        };
        loop {
            let series = self.series.read().query(&query);
            let Some(last) = series.last() else {
                let path = self.settings.data_dir.join(FILE);
                return quorate_files::write_private(&path, &bytes).map(|()| bytes.len() as u64);
            };
            query.after.clone_from(&last.key);
            let page = SeriesList { series }.encode_length_delimited_to_vec();
            bytes.extend(page.iter().chain(&crc32c::crc32c(&page).to_be_bytes()));
        }
    }

    fn load_metrics(&self) -> io::Result<()> {
        let bytes = match std::fs::read(self.settings.data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read?,
        };
        let damaged = || io::Error::other("the file is damaged, or is of a later release");
        let mut rest = bytes.strip_prefix(HEADER).ok_or_else(damaged)?;
        while !rest.is_empty() {
            let before = rest;
            let page = SeriesList::decode_length_delimited(&mut rest)?;
            let checksum = crc32c::crc32c(&before[..before.len() - rest.len()]);
            rest = rest
                .strip_prefix(&checksum.to_be_bytes())
                .ok_or_else(damaged)?;
            self.series
                .write()
                .restore(&page.series, self.now_ms() / 1000);
        }
        Ok(())
    }
}
