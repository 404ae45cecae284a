//! Answers queries from this node's own logs and metrics, and enforces the retention of its log store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_logstore::Store;
use quorate_proto::monitoring::node_monitoring_server::NodeMonitoring;
use quorate_proto::monitoring::node_request::Kind;
use quorate_proto::monitoring::{
    AuditQuery, NodeReply, NodeRequest, Series, SeriesRange, SessionFrame,
};
use quorate_services::logs::Retention;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Monitor, unavailable};

/// How long this node waits for its state to catch up with the caller's. If it is still behind, the request fails, because the
/// node might not know a log group.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// A scan returns a partial page after this long.
const SCAN_TIME: Duration = Duration::from_secs(1);
const MAINTAIN_EVERY: Duration = Duration::from_secs(20);

pub(super) struct NodeService(pub(super) Arc<Monitor>);

#[tonic::async_trait]
impl NodeMonitoring for NodeService {
    type RelayStream = ReceiverStream<Result<SessionFrame, Status>>;

    async fn relay(
        &self,
        request: Request<Streaming<SessionFrame>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        let mut frames = request.into_inner();
        let accept = super::sessions::first_frame(&mut frames).await?;
        let instance = accept
            .instance_id
            .parse()
            .map_err(|_| Status::invalid_argument("the first frame must name the instance"))?;
        let to_agent = self
            .0
            .sessions
            .attach(instance, &accept.session_id, frames)?;
        Ok(Response::new(ReceiverStream::new(to_agent)))
    }

    async fn ask(&self, request: Request<NodeRequest>) -> Result<Response<NodeReply>, Status> {
        let monitor = Arc::clone(&self.0);
        self.0
            .outside_raft(async move { monitor.answer(request.into_inner()).await })
            .await
    }
}

impl Monitor {
    pub(crate) fn logs_evicted_at_ms(&self) -> i64 {
        self.store.get().map_or(0, Store::evicted_at_ms)
    }

    pub(super) async fn answer(
        self: &Arc<Self>,
        request: NodeRequest,
    ) -> Result<NodeReply, Status> {
        let (mut reply, index, now_ms) =
            (NodeReply::default(), request.applied_index, self.now_ms());
        match request.kind.ok_or_else(|| {
            Status::unimplemented("this node does not support the request; upgrade the node")
        })? {
            Kind::Append(shipment) => {
                self.with_store(&self.appends, index, move |store, _| {
                    store.append(&shipment.blocks, now_ms)
                })
                .await?;
            }
            Kind::Scan(query) => {
                let deadline = Instant::now() + SCAN_TIME;
                let scan = self.with_store(&self.scans, index, move |store, retention| {
                    store.scan(&query, &|source| retention.oldest_ms(source), || {
                        Instant::now() > deadline
                    })
                });
                reply.page = Some(scan.await?);
            }
            Kind::Streams(query) => {
                reply.streams = self
                    .with_store(&self.scans, index, move |store, retention| {
                        Ok(store.streams(&query, &|source| retention.oldest_ms(source)))
                    })
                    .await?;
            }
            Kind::Holds(asked) => {
                let holds = move |store: &Store, _: &Retention<'_>| Ok(store.holds(&asked.spans));
                reply.held = self.with_store(&self.scans, index, holds).await?;
            }
            Kind::GroupSizes(_) => {
                reply.group_bytes = self.store.get().map(Store::group_bytes).unwrap_or_default();
            }
            Kind::AddPoints(points) => self.add_shared(&points.series),
            Kind::Series(query) if query.ranges.iter().any(|range| !range.search.is_empty()) => {
                reply.series = self.search_series(query.ranges).await?;
            }
            Kind::Series(query) => reply.series = self.series.read().query(&query),
            Kind::Usage(cluster) => {
                reply.usage = self
                    .usage
                    .lock()
                    .values()
                    .filter(|one| one.cluster == cluster)
                    .cloned()
                    .collect();
            }
            Kind::Audit(query) => reply.audit_lines = self.search_own_audit_log(query).await?,
            // Only in a closed cluster is the caller known to be a node.
            Kind::AddKeys(_)
                if !quorate_services::security::SecuritySettings::of(&self.consensus.state())
                    .is_closed =>
            {
                return Err(Status::permission_denied(
                    "the cluster is not closed; run `quorate secure` first",
                ));
            }
            Kind::AddKeys(text) => self.add_to_key_file(text).await?,
            Kind::Session(request) => reply.has_agent = self.sessions.pass_to_agent(request),
        }
        Ok(reply)
    }

    /// Searches on a blocking thread and without the store's lock, because a wide search takes long.
    async fn search_series(
        self: &Arc<Self>,
        ranges: Vec<SeriesRange>,
    ) -> Result<Vec<Series>, Status> {
        let turn = Arc::clone(&self.scans)
            .acquire_owned()
            .await
            .map_err(unavailable)?;
        let this = Arc::clone(self);
        let read = self.consensus.spawn_blocking(move || {
            let _turn = turn;
            let keys = this.series.read().keys_to_search(&ranges);
            let found = quorate_services::cloudwatch::math::search::find(&keys, &ranges);
            this.series.read().read_ranges(&ranges, &found)
        });
        read.await.map_err(unavailable)
    }

    async fn search_own_audit_log(&self, query: AuditQuery) -> Result<Vec<String>, Status> {
        let turn = Arc::clone(&self.scans)
            .acquire_owned()
            .await
            .map_err(unavailable)?;
        let (directory, node) = (self.settings.data_dir.clone(), self.consensus.node());
        let found = self.consensus.spawn_blocking(move || {
            let _turn = turn;
            crate::security::search_audit_log(&directory, node, &query)
        });
        found.await.flatten().map_err(unavailable)
    }

    async fn add_to_key_file(&self, text: String) -> Result<(), Status> {
        let (keychain, path) = (
            Arc::clone(&self.settings.keychain),
            self.settings.key_file.clone(),
        );
        let added = self
            .consensus
            .spawn_blocking(move || keychain.add_keys(&text, &path));
        let added = added.await.flatten();
        added
            .inspect_err(
                |error| tracing::error!(%error, "a new key cannot be added to the key file"),
            )
            .map_err(unavailable)
    }

    /// Runs `work` on a thread for blocking, once the state has reached `index`.
    pub(super) async fn with_store<T: Send + 'static>(
        self: &Arc<Self>,
        turns: &Arc<Semaphore>,
        index: u64,
        work: impl FnOnce(&Store, &Retention<'_>) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let mut applied = self.consensus.applied();
        timeout(CATCH_UP_WAIT, applied.wait_for(|applied| *applied >= index))
            .await
            .map_err(|_| unavailable("its state is behind"))?
            .map(drop)
            .map_err(unavailable)?;
        let (turn, this) = (
            Arc::clone(turns)
                .acquire_owned()
                .await
                .map_err(unavailable)?,
            Arc::clone(self),
        );
        let done = self.consensus.spawn_blocking(move || {
            let (_turn, state) = (turn, this.consensus.state());
            work(
                this.store
                    .get()
                    .ok_or_else(|| io::Error::other("its log store is not open"))?,
                &Retention::new(&state, this.consensus.clock().wall()),
            )
        });
        done.await.flatten().map_err(unavailable)
    }

    pub(super) async fn maintain_store(self: &Arc<Self>) {
        loop {
            // After a restart the state may be older than the store, and lack groups that exist.
            let is_due = match self.store.get() {
                Some(store) => {
                    store.stats().bytes > 0
                        && self
                            .consensus
                            .barrier(Instant::now() + MAINTAIN_EVERY)
                            .await
                            .is_ok()
                }
                None => true,
            };
            let this = Arc::clone(self);
            if is_due
                && let Err(error) = self
                    .consensus
                    .spawn_blocking(move || this.open_or_maintain())
                    .await
                    .flatten()
            {
                tracing::warn!(directory = %self.settings.directory.display(), %error, "the log store cannot be opened or maintained");
            }
            sleep(MAINTAIN_EVERY).await;
        }
    }

    fn open_or_maintain(&self) -> io::Result<()> {
        let Some(store) = self.store.get() else {
            return Store::open(&self.settings.directory, self.settings.limit_bytes)
                .map(|store| drop(self.store.set(store)));
        };
        let (state, now) = (self.consensus.state(), self.consensus.clock().wall());
        let retention = Retention::new(&state, now);
        // A group may have been created, and have got blocks, since this round began.
        store.maintain(
            &|source| {
                retention
                    .oldest_ms(source)
                    .or_else(|| Retention::new(&self.consensus.state(), now).oldest_ms(source))
            },
            now.0 as i64,
        )
    }
}
