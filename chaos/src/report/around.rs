//! Collects and describes the events just before and after the first violation, for the HTML report.

use std::collections::VecDeque;

use quorate_judge::history::{ContainerNow, Event, What};
use quorate_judge::invariants::Violation;

/// The numbers of events shown before and after the violation.
const BEFORE: usize = 14;
const AFTER: usize = 6;
/// The most characters shown of a request or response body.
const TEXT_MAX: usize = 160;

/// The events closest in time to a violation.
#[derive(Default)]
pub(super) struct NearbyEvents {
    at_us: Option<u64>,
    before: VecDeque<(u64, String)>,
    after: Vec<(u64, String)>,
}

impl NearbyEvents {
    pub(super) fn of(broken: Option<&Violation>) -> Self {
        let at_us = broken.map(|broken| u64::try_from(broken.at.as_micros()).unwrap_or(u64::MAX));
        Self {
            at_us,
            ..Self::default()
        }
    }

    pub(super) fn take(&mut self, event: &Event) {
        let Some(at_us) = self.at_us.filter(|_| self.after.len() < AFTER) else {
            return;
        };
        // Skip node statuses. They arrive every second, and the charts already show the nodes' state.
        if matches!(event.what, What::NodeSaid(_)) {
            return;
        }
        let line = (event.at_us, describe(&event.what));
        if event.at_us > at_us {
            self.after.push(line);
            return;
        }
        if self.before.len() == BEFORE {
            self.before.pop_front();
        }
        self.before.push_back(line);
    }

    /// Yields each event's time, its description, and whether it happened at or before the violation.
    pub(super) fn lines(&self) -> impl Iterator<Item = (u64, &str, bool)> {
        let before = self
            .before
            .iter()
            .map(|(at, text)| (*at, text.as_str(), true));
        before.chain(
            self.after
                .iter()
                .map(|(at, text)| (*at, text.as_str(), false)),
        )
    }
}

/// Describes an event in one line.
fn describe(what: &What) -> String {
    match what {
        What::Run { name, .. } => format!("the run {name} begins"),
        What::Phase { phase } => format!("phase: {phase:?}"),
        What::FaultBegan {
            action, targets, ..
        } => format!("fault: {action} at {}", targets.join(", ")),
        What::FaultEnded { fault, evidence } => {
            let evidence = evidence.as_deref().unwrap_or("no effect was measured");
            format!("fault {fault} ends: {evidence}")
        }
        What::Note { text } => text.clone(),
        What::Invoke {
            call,
            client,
            node,
            operation,
            body,
            ..
        } => format!(
            "client {client} sends call {call} to n{node}: {operation} {}",
            short(&body.to_string())
        ),
        What::Return {
            call,
            status,
            body,
            index,
        } => {
            let at = index.map_or_else(String::new, |index| format!(" at index {index}"));
            format!(
                "call {call} returns {status}{at}: {}",
                short(&body.to_string())
            )
        }
        What::NotSent { call } => format!("call {call} cannot connect"),
        What::Unknown { call } => format!("call {call} gets no response"),
        What::Container { host, id, now, .. } => match now {
            ContainerNow::Started => format!("container {id} starts on a{host}"),
            ContainerNow::Ended { code } => {
                let code = code.map_or("unknown".to_owned(), |code| code.to_string());
                format!("container {id} exits on a{host} with code {code}")
            }
            ContainerNow::Removed => format!("container {id} is removed from a{host}"),
        },
        What::Cloned { host, of } => format!("a{host} is a copy of a{of}"),
        What::NodeUp { node } => format!("n{node} starts"),
        What::NodeDown { node } => format!("n{node} exits"),
        What::Leads { node, term, leader } => match leader {
            Some(leader) => format!("n{node} reports n{leader} as the leader of term {term}"),
            None => format!("n{node} knows no leader in term {term}"),
        },
        What::NodeSaid(said) => format!("n{} has applied index {}", said.node, said.applied_index),
        What::AgentUp { host } => format!("a{host} starts"),
        What::AgentDown { host } => format!("a{host} exits"),
        What::Healed => "all faults have ended".to_owned(),
    }
}

fn short(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_nearest_events_are_kept() {
        let broken = Violation {
            invariant: "I6 twins",
            at: Duration::from_micros(50),
            node: None,
            what: "two".into(),
        };
        let mut around = NearbyEvents::of(Some(&broken));
        for at_us in 1..=100 {
            let what = What::Unknown { call: at_us };
            around.take(&Event { at_us, what });
        }
        let lines: Vec<_> = around.lines().collect();
        assert_eq!(lines.len(), BEFORE + AFTER);
        assert_eq!(lines[BEFORE - 1], (50, "call 50 gets no response", true));
        assert_eq!(lines[BEFORE], (51, "call 51 gets no response", false));
    }
}
