//! The logs and metrics of a cluster of one node, with the real stores.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_logstore::Store;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{Block, NodeReply, Series};

use super::*;
use quorate_services::cloudwatch::SeriesStore;
use quorate_services::logs::Retention;
use quorate_services::monitoring::{self, Replies};

pub(super) struct Stores {
    logs: Store,
    pub(super) series: Mutex<SeriesStore>,
    next_seq: AtomicU64,
    _directory: tempfile::TempDir,
}

impl TestApi {
    /// Creates a test API whose clock is in 2026.
    pub(super) fn today() -> Self {
        let mut api = Self::with_room();
        api.skip_ms(1_790_000_000_000);
        api
    }

    pub(super) fn now(&self) -> Millis {
        self.context(find("logs", "GetLogEvents").unwrap()).now
    }

    pub(super) fn stores(&self) -> &Stores {
        self.stores.get_or_init(|| {
            let directory = tempfile::tempdir().unwrap();
            Stores {
                logs: Store::open(directory.path(), 1 << 30).unwrap(),
                series: Mutex::default(),
                next_seq: AtomicU64::new(1),
                _directory: directory,
            }
        })
    }
}

#[async_trait::async_trait]
impl monitoring::Monitoring for TestApi {
    async fn ask_all(&self, request: Ask) -> Replies {
        let (stores, retention, mut reply) = (
            self.stores(),
            Retention::new(&self.state, self.now()),
            NodeReply::default(),
        );
        match request {
            Ask::Scan(query) => {
                reply.page = stores
                    .logs
                    .scan(&query, &|source| retention.oldest_ms(source), || false)
                    .ok();
            }
            Ask::Streams(query) => {
                reply.streams = stores
                    .logs
                    .streams(&query, &|source| retention.oldest_ms(source));
            }
            Ask::GroupSizes(_) => reply.group_bytes = stores.logs.group_bytes(),
            Ask::Series(query) => reply.series = stores.series.lock().query(&query),
            _ => {}
        }
        Replies {
            replies: vec![reply],
            missing: Vec::new(),
        }
    }

    fn reserve_sequence(&self, count: u64) -> u64 {
        self.stores().next_seq.fetch_add(count, Ordering::Relaxed)
    }

    async fn append(&self, block: Block) -> Result<(), Exception> {
        self.stores()
            .logs
            .append(&[block], 0)
            .map_err(|error| Exception::server(error.to_string()))
    }

    async fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }

    fn add_points(&self, points: Vec<Series>) -> Result<(), Exception> {
        let mut series = self.stores().series.lock();
        series.admit(&points)?;
        series.add(&points, self.now().0 as i64 / 1000);
        Ok(())
    }
}
