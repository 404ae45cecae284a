//! The log of a run, with one line for each event. Two runs of the same seed must have the same hash over all lines.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::ids::NodeId;
use tokio::time::Instant;

/// The number of final lines that are kept if the full trace was not requested.
const LINES_KEPT: usize = 200;

/// An event in the simulated world.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A node started from its disk.
    NodeStarted {
        /// The node's id.
        node: NodeId,
        /// The node's incarnation, counted from 1.
        incarnation: u32,
    },
    /// A node crashed. Writes that it had not fsynced may be lost.
    NodeCrashed {
        /// The node's id.
        node: NodeId,
        /// The incarnation that ended.
        incarnation: u32,
    },
    /// A node exited or refused to start.
    NodeStopped {
        /// The node's id.
        node: NodeId,
        /// The incarnation that ended.
        incarnation: u32,
        /// The reason that the node gave.
        why: String,
    },
    /// An agent began to run on a host.
    AgentStarted {
        /// The host's number.
        host: u32,
        /// The agent's incarnation, counted from 1.
        incarnation: u32,
    },
    /// An agent exited or was killed. Its containers keep running.
    AgentEnded {
        /// The host's number.
        host: u32,
        /// The incarnation that ended.
        incarnation: u32,
        /// The agent's exit reason, or `killed`.
        why: String,
    },
    /// A container began to run.
    ContainerStarted {
        /// The host's number.
        host: u32,
        /// The container's id.
        id: String,
        /// The id of the container's task.
        task: String,
    },
    /// A container ended.
    ContainerEnded {
        /// The host's number.
        host: u32,
        /// The container's id.
        id: String,
        /// The exit code.
        exit: i32,
    },
    /// A fault began or ended.
    Fault(String),
    /// The last fault has ended, and the cluster must now converge.
    FaultsOver,
    /// Anything else that should be in the trace: calls, messages.
    Note(String),
}

/// A shared handle to the trace of one run.
#[derive(Clone)]
pub struct Trace {
    inner: Arc<Mutex<Recorder>>,
}

struct Recorder {
    began: Instant,
    hash: DefaultHasher,
    lines: VecDeque<String>,
    keep_all: bool,
    pending: Vec<(Duration, Event)>,
}

impl Trace {
    /// Starts a trace at the current time. Unless `keep_all` is set, it keeps only its last lines.
    #[must_use]
    pub fn begin(keep_all: bool) -> Self {
        let recorder = Recorder {
            began: Instant::now(),
            hash: DefaultHasher::new(),
            lines: VecDeque::new(),
            keep_all,
            pending: Vec::new(),
        };
        Self {
            inner: Arc::new(Mutex::new(recorder)),
        }
    }

    /// Simulated time since the run began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.inner.lock().began.elapsed()
    }

    /// Records an event. Events other than notes are also queued for the invariant checker.
    pub fn record(&self, event: Event) {
        let mut inner = self.inner.lock();
        let at = inner.began.elapsed();
        inner.write(at, &event);
        if !matches!(event, Event::Note(_)) {
            inner.pending.push((at, event));
        }
    }

    /// Records a line that the invariants do not see.
    pub fn note(&self, text: impl fmt::Display) {
        self.record(Event::Note(text.to_string()));
    }

    /// Records one of the product's log lines. Log lines are not hashed.
    pub fn log(&self, line: &str) {
        let mut inner = self.inner.lock();
        let at = inner.began.elapsed().as_secs_f64();
        inner.keep(format!("{at:>10.3}     | {line}"));
    }

    /// Returns the events since the previous call, without notes.
    #[must_use]
    pub fn take_events(&self) -> Vec<(Duration, Event)> {
        std::mem::take(&mut self.inner.lock().pending)
    }

    /// The hash over all lines so far.
    #[must_use]
    pub fn hash(&self) -> String {
        format!("{:016x}", self.inner.lock().hash.finish())
    }

    /// The lines that were kept.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        self.inner.lock().lines.iter().cloned().collect()
    }
}

impl Recorder {
    fn write(&mut self, at: Duration, event: &Event) {
        let line = format!("{:>10.3} {event}", at.as_secs_f64());
        self.hash.write(line.as_bytes());
        self.hash.write_u8(b'\n');
        self.keep(line);
    }

    fn keep(&mut self, line: String) {
        if !self.keep_all && self.lines.len() == LINES_KEPT {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeStarted { node, incarnation } => write!(f, "n{node}.{incarnation} starts"),
            Self::NodeCrashed { node, incarnation } => write!(f, "n{node}.{incarnation} crashes"),
            Self::NodeStopped {
                node,
                incarnation,
                why,
            } => write!(f, "n{node}.{incarnation} stops: {why}"),
            Self::AgentStarted { host, incarnation } => write!(f, "a{host}.{incarnation} starts"),
            Self::AgentEnded {
                host,
                incarnation,
                why,
            } => write!(f, "a{host}.{incarnation} ends: {why}"),
            Self::ContainerStarted { host, id, task } => {
                write!(f, "h{host} container {id} of task {task} runs")
            }
            Self::ContainerEnded { host, id, exit } => {
                write!(f, "h{host} container {id} ended with {exit}")
            }
            Self::Fault(text) => write!(f, "fault: {text}"),
            Self::FaultsOver => f.write_str("faults over"),
            Self::Note(text) => f.write_str(text),
        }
    }
}
