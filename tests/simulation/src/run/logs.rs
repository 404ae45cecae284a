//! Copies the product's logs into the trace when a full trace is requested. The logs explain why the traced events happened.

use std::io;

use tracing::Dispatch;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{EnvFilter, fmt};

use crate::trace::Trace;

/// The log filter. It keeps only warnings from openraft, because the trace already shows Raft's messages.
const LOG_FILTER: &str = "debug,openraft=warn";

/// Builds a subscriber that writes to `trace`. All processes share it, since each log line names its source.
pub(super) fn into_trace(trace: &Trace) -> Dispatch {
    let lines = fmt::layer()
        .without_time()
        .with_ansi(false)
        .with_writer(Lines(trace.clone()));
    let subscriber = tracing_subscriber::registry()
        .with(EnvFilter::new(LOG_FILTER))
        .with(lines);
    Dispatch::new(subscriber)
}

struct Lines(Trace);

struct Line(Trace);

impl<'a> MakeWriter<'a> for Lines {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line(self.0.clone())
    }
}

impl io::Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.log(String::from_utf8_lossy(bytes).trim_end());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
