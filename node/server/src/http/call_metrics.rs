//! Counts and times API calls. The metric handles are cached, because looking a metric up by its labels costs much more than
//! recording a value.

use std::collections::HashMap;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::RwLock;

/// The metrics of calls, by operation and HTTP status. A metric is created by its first call, so unused operations are not exported.
#[derive(Default)]
pub(super) struct CallMetrics(RwLock<HashMap<(&'static str, u16), Handles>>);

struct Handles {
    answers: Counter,
    duration: Histogram,
}

impl CallMetrics {
    /// Records one response. `operation` must come from the table of operations, which bounds the number of labels.
    pub(super) fn count(&self, operation: &'static str, status: u16, elapsed: Duration) {
        if let Some(handles) = self.0.read().get(&(operation, status)) {
            return handles.record(elapsed);
        }
        let handles = Handles::of(operation, status);
        handles.record(elapsed);
        self.0.write().insert((operation, status), handles);
    }
}

impl Handles {
    fn of(operation: &'static str, status: u16) -> Self {
        Self {
            answers: counter!("quorate_api_requests_total", "op" => operation, "code" => status.to_string()),
            duration: histogram!("quorate_api_request_duration_seconds", "op" => operation),
        }
    }

    fn record(&self, elapsed: Duration) {
        self.answers.increment(1);
        self.duration.record(elapsed.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn answers_are_counted_by_operation_and_status() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            let call_metrics = CallMetrics::default();
            for status in [200, 400, 200] {
                call_metrics.count("RunTask", status, Duration::from_millis(3));
            }
        });
        let text = recorder.handle().render();
        for line in [
            r#"quorate_api_requests_total{op="RunTask",code="200"} 2"#,
            r#"quorate_api_requests_total{op="RunTask",code="400"} 1"#,
            r#"quorate_api_request_duration_seconds_count{op="RunTask"} 3"#,
        ] {
            assert!(text.contains(line), "{text}");
        }
    }
}
