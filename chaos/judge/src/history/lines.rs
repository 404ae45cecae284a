//! Reads and writes a history as JSON Lines: one event per line, in time order.

use std::io::{self, BufRead, Write};

use super::Event;

/// An error while reading a history.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// Reading failed.
    #[error("cannot read the history")]
    Io(#[from] io::Error),
    /// A line is not a valid event.
    #[error("line {line} of the history is not a valid event")]
    Line {
        /// The line number, counted from 1.
        line: usize,
        /// The parse error.
        source: serde_json::Error,
    },
}

/// Writes `events`, one per line.
///
/// # Errors
/// If writing to `to` fails.
pub fn write(events: &[Event], to: &mut impl Write) -> io::Result<()> {
    for event in events {
        serde_json::to_writer(&mut *to, event)?;
        to.write_all(b"\n")?;
    }
    Ok(())
}

/// Reads a complete history into memory. Use [`Events`] to stream a long history.
///
/// # Errors
/// If reading fails, or a line is not a valid event.
pub fn read(from: impl BufRead) -> Result<Vec<Event>, HistoryError> {
    Events::of(from).collect()
}

/// An iterator over the events of a history. It ignores a truncated last line, which is left when the writer is killed.
pub struct Events<R> {
    from: R,
    text: Vec<u8>,
    lines: usize,
}

impl<R: BufRead> Events<R> {
    /// Creates an iterator that reads events from `from`.
    pub fn of(from: R) -> Self {
        Self {
            from,
            text: Vec::new(),
            lines: 0,
        }
    }
}

impl<R: BufRead> Iterator for Events<R> {
    type Item = Result<Event, HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.text.clear();
        match self.from.read_until(b'\n', &mut self.text) {
            Ok(0) => return None,
            Ok(_) => self.lines += 1,
            Err(error) => return Some(Err(error.into())),
        }
        match serde_json::from_slice(&self.text) {
            Ok(event) => Some(Ok(event)),
            Err(_) if !self.text.ends_with(b"\n") => None,
            Err(source) => Some(Err(HistoryError::Line {
                line: self.lines,
                source,
            })),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_core::ids::NodeId;
    use serde_json::json;

    use super::super::{ContainerNow, NodeSaid, Phase, What};
    use super::*;

    fn ended_container() -> What {
        What::Container {
            host: 0,
            id: "r7".into(),
            instance: "mi-00000000000000001".into(),
            task: "00000000000000000000000000000007".into(),
            name: "main".into(),
            fencing: 12,
            now: ContainerNow::Ended { code: Some(137) },
        }
    }

    fn run_header() -> What {
        What::Run {
            name: "leader-kill".into(),
            seed: 7,
            repeat: "quorate-chaos run leader-kill --seed 7".into(),
            nodes: 3,
            agents: 2,
            began_at: 1_800_000_000,
            hides_containers: true,
        }
    }

    fn status_of(node: NodeId) -> What {
        What::NodeSaid(NodeSaid {
            node,
            asked_us: 3,
            incarnation: 1,
            term: 4,
            is_leader: true,
            last_index: 9,
            applied_index: 8,
            digest: Some("ab".into()),
        })
    }

    #[test]
    fn every_kind_of_event_comes_back_as_it_was() {
        let node = NodeId(2);
        let invoke = What::Invoke {
            call: 1,
            client: 0,
            node,
            operation: "RunTask".into(),
            intent: "w1".into(),
            body: json!({ "count": 2 }),
        };
        let returned = What::Return {
            call: 1,
            status: 200,
            body: json!({ "tasks": [] }),
            index: Some(17),
        };
        let began = What::FaultBegan {
            fault: "cut".into(),
            action: "partition".into(),
            targets: vec!["n1".into()],
            parameters: json!({ "direction": "out" }),
        };
        let ended_fault = What::FaultEnded {
            fault: "cut".into(),
            evidence: Some("9 packets dropped".into()),
        };
        let kinds = [
            run_header(),
            What::Phase {
                phase: Phase::AtRest,
            },
            What::Leads {
                node,
                term: 3,
                leader: Some(node),
            },
            began,
            ended_fault,
            status_of(node),
            What::Note {
                text: "aborted".into(),
            },
            invoke,
            returned,
            What::Unknown { call: 2 },
            What::NotSent { call: 3 },
            ended_container(),
            What::Cloned { host: 1, of: 0 },
            What::NodeUp { node },
            What::NodeDown { node },
            What::AgentUp { host: 0 },
            What::AgentDown { host: 0 },
            What::Healed,
        ];
        let events: Vec<Event> = (1..)
            .zip(kinds)
            .map(|(at_us, what)| Event { at_us, what })
            .collect();
        let mut text = Vec::new();
        write(&events, &mut text).unwrap();
        assert_eq!(text.split(|byte| *byte == b'\n').count(), events.len() + 1);
        assert_eq!(read(text.as_slice()).unwrap(), events);
    }

    #[test]
    fn a_line_that_is_no_event_is_named() {
        let text = b"{\"at_us\":1,\"event\":\"healed\"}\n{\"at_us\":2}\n";
        let error = read(text.as_slice()).unwrap_err();
        assert!(matches!(error, HistoryError::Line { line: 2, .. }));
    }

    #[test]
    fn a_line_that_was_cut_off_is_the_end() {
        let text = b"{\"at_us\":1,\"event\":\"healed\"}\n{\"at_us\":2,\"eve";
        assert_eq!(read(text.as_slice()).unwrap().len(), 1);
    }
}
