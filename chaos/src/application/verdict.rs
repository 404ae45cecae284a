//! Compares the disruption that each fault caused to the application with the disruption that is allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::load::Requests;

/// The tasks that have had a container, each as its family and its id.
pub(super) type Tasks = BTreeSet<(String, String)>;

/// The disruption that a fault causes even if Quorate behaves perfectly.
#[derive(Debug, Default)]
pub(super) struct Unavoidable {
    pub(super) failed_pages: bool,
    pub(super) failed_writes: bool,
    /// The most tasks that may be started, by family.
    pub(super) restarts: BTreeMap<String, usize>,
}

/// The measurements for one fault and the recovery from it.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Phase {
    /// The name of the fault.
    pub name: &'static str,
    /// The time from the start of the fault until the application recovered.
    pub seconds: u64,
    /// Page reads, which do not need the database.
    pub pages: Requests,
    /// Requests that write a row.
    pub writes: Requests,
    /// Rows that were acknowledged and are not in the database.
    pub lost_rows: usize,
    /// Tasks that started, beyond those that the fault made necessary.
    pub needless_restarts: usize,
    /// Why the phase failed; empty if it passed.
    pub findings: Vec<String>,
}

impl Phase {
    pub(super) fn check(&mut self, unavoidable: &Unavoidable, started: &Tasks) {
        let mut counts = BTreeMap::<&str, usize>::new();
        for (family, _) in started {
            *counts.entry(family).or_default() += 1;
        }
        for (family, count) in counts {
            let needed = unavoidable.restarts.get(family).copied().unwrap_or(0);
            if count > needed {
                self.needless_restarts += count - needed;
                self.findings.push(format!(
                    "{count} tasks of {family} started, but the fault required at most {needed}"
                ));
            }
        }
        for (kind, requests, is_excused) in [
            ("pages", self.pages, unavoidable.failed_pages),
            ("writes", self.writes, unavoidable.failed_writes),
        ] {
            if requests.failed > 0 && !is_excused {
                self.findings
                    .push(format!("{} {kind} failed", requests.failed));
            }
        }
        if self.lost_rows > 0 {
            self.findings
                .push(format!("{} acknowledged rows are lost", self.lost_rows));
        }
    }
}

/// The result of the experiment.
#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    /// The phases in order. The experiment stops after a phase from which the application did not recover.
    pub phases: Vec<Phase>,
}

impl Verdict {
    /// Every finding, prefixed with the name of its phase.
    pub fn findings(&self) -> impl Iterator<Item = String> {
        let phases = self.phases.iter();
        phases.flat_map(|phase| {
            phase
                .findings
                .iter()
                .map(|it| format!("{}: {it}", phase.name))
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "FAULT           SECONDS  FAILED PAGES  FAILED WRITES  LOST ROWS  NEEDLESS RESTARTS"
        )?;
        for phase in &self.phases {
            let [pages, writes] =
                [phase.pages, phase.writes].map(|it| format!("{} of {}", it.failed, it.sent));
            let Phase {
                name,
                seconds,
                lost_rows,
                needless_restarts,
                ..
            } = phase;
            writeln!(
                f,
                "{name:<16}{seconds:<9}{pages:<14}{writes:<15}{lost_rows:<11}{needless_restarts}"
            )?;
        }
        self.findings()
            .try_for_each(|finding| writeln!(f, "{finding}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_fault_makes_necessary_is_excused() {
        let failing = Requests { sent: 9, failed: 2 };
        let mut phase = Phase {
            pages: failing,
            writes: failing,
            lost_rows: 1,
            ..Phase::default()
        };
        let unavoidable = Unavoidable {
            failed_writes: true,
            restarts: [("web".to_owned(), 2)].into(),
            ..Unavoidable::default()
        };
        let started = [("db", "1"), ("web", "2"), ("web", "3")]
            .map(|(family, id)| (family.to_owned(), id.to_owned()));
        phase.check(&unavoidable, &started.into());
        assert_eq!(phase.needless_restarts, 1);
        assert_eq!(
            phase.findings,
            [
                "1 tasks of db started, but the fault required at most 0",
                "2 pages failed",
                "1 acknowledged rows are lost"
            ]
        );
    }
}
