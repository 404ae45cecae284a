//! Prometheus metrics for each target group, and the access log.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use http::{Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::body::Payload;
use super::group::Backend;

const BUCKETS_S: [f64; 10] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0];
const SCRAPE_LIMIT: Duration = Duration::from_secs(30);
/// Lines beyond this are dropped and counted, so that a slow disk delays no request.
const LINES_QUEUED: usize = 8192;
/// The log is rotated at this size, and one older file is kept.
const LOG_MAX_BYTES: u64 = 64 << 20;

static RECORDER: LazyLock<(PrometheusRecorder, PrometheusHandle)> = LazyLock::new(|| {
    let recorder = PrometheusBuilder::new()
        .set_buckets(&BUCKETS_S)
        .expect("there are buckets")
        .build_recorder();
    let handle = recorder.handle();
    (recorder, handle)
});

fn registered<T>(register: impl FnOnce() -> T) -> T {
    metrics::with_local_recorder(&RECORDER.0, register)
}

/// Moves recorded samples into their buckets, which bounds their memory.
pub(super) fn upkeep() {
    RECORDER.1.run_upkeep();
}

pub(super) async fn serve_scrape(stream: TcpStream) {
    let service =
        service_fn(|_| async { Ok::<_, !>(Response::new(Payload::fixed(RECORDER.1.render()))) });
    let _ = timeout(
        SCRAPE_LIMIT,
        http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service),
    )
    .await;
}

/// Counts a response that the proxy generated itself.
pub(super) fn count_own_response(frontend: &str, status: StatusCode) {
    registered(|| counter!("quorate_proxy_own_responses_total", "balancer" => frontend.to_owned(), "code" => status.as_str().to_owned())).increment(1);
}

pub(super) struct GroupMetrics {
    /// Response counters for the status classes 1xx to 5xx.
    responses: [Counter; 5],
    duration: Histogram,
    pub(super) connections: Counter,
    pub(super) errors: Counter,
    /// Healthy targets, unhealthy targets, and leases.
    gauges: [Gauge; 3],
}

impl GroupMetrics {
    pub(super) fn new(group: &str) -> Self {
        let label = || group.rsplit(':').next().unwrap_or_default().to_owned();
        registered(|| {
            Self {
            responses: ["1xx", "2xx", "3xx", "4xx", "5xx"].map(|class| counter!("quorate_proxy_requests_total", "target_group" => label(), "code" => class)),
            duration: histogram!("quorate_proxy_response_seconds", "target_group" => label()),
            connections: counter!("quorate_proxy_connections_total", "target_group" => label()),
            errors: counter!("quorate_proxy_target_errors_total", "target_group" => label()),
            gauges: ["quorate_proxy_healthy_targets", "quorate_proxy_unhealthy_targets", "quorate_proxy_in_flight"].map(|name| gauge!(name, "target_group" => label())),
        }
        })
    }

    pub(super) fn count_response(&self, status: StatusCode, took: Duration) {
        self.responses[usize::from(status.as_u16() / 100).clamp(1, 5) - 1].increment(1);
        self.duration.record(took);
    }

    pub(super) fn set_gauges(&self, backends: &[Arc<Backend>]) {
        let healthy = backends.iter().filter(|one| one.is_routable()).count();
        let values = [
            healthy,
            backends.len() - healthy,
            backends.iter().map(|one| one.load()).sum(),
        ];
        self.gauges
            .iter()
            .zip(values)
            .for_each(|(gauge, value)| gauge.set(value as f64));
    }
}

/// JSON lines in `access.log`. Its thread ends when it is dropped.
pub(super) struct AccessLog(SyncSender<String>);

impl AccessLog {
    pub(super) fn new(directory: &Path) -> Self {
        let ((lines, queued), path) = (sync_channel(LINES_QUEUED), directory.join("access.log"));
        std::thread::spawn(move || write_lines(&path, &queued));
        Self(lines)
    }

    pub(super) fn write(&self, mut entry: serde_json::Value) {
        entry["time"] = jiff::Timestamp::now().to_string().into();
        if self.0.try_send(format!("{entry}\n")).is_err() {
            count_dropped(1);
        }
    }
}

fn count_dropped(lines: usize) {
    registered(|| counter!("quorate_proxy_access_log_dropped_total")).increment(lines as u64);
}

fn write_lines(path: &Path, queued: &Receiver<String>) {
    // The file is opened for each batch, because another data-plane process may rotate it during an upgrade.
    let append = |text: &str| -> io::Result<()> {
        let mut file = File::options()
            .append(true)
            .create(true)
            .mode(0o640)
            .open(path)?;
        file.write_all(text.as_bytes())?;
        if file.metadata()?.len() > LOG_MAX_BYTES {
            fs::rename(path, path.with_extension("log.1"))
        } else {
            Ok(())
        }
    };
    while let Ok(first) = queued.recv() {
        let batch: Vec<String> = [first]
            .into_iter()
            .chain(queued.try_iter().take(LINES_QUEUED))
            .collect();
        if append(&batch.concat()).is_err() {
            count_dropped(batch.len());
        }
    }
}
