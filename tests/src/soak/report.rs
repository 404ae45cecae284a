//! Records the soak test's results for each minute, and decides whether the test passed.

use serde_json::{Value, json};

use super::Options;
use super::load::Calls;

/// From this minute on, a node's memory must be stable, because its log and history have reached their limits.
const SETTLED_MINUTE: usize = 5;
/// The allowed memory growth after `SETTLED_MINUTE`, in percent. Stopped tasks, retained for an hour, account for half of it.
const GROWTH_MAX: f64 = 5.0;
/// The allowed growth in a short soak, in percent, measured from a third of the way through. A minute's mean varies by a few
/// percent, but unbounded retention would exceed this limit between minutes two and four.
const SHORT_GROWTH_MAX: f64 = 15.0;
/// The percentage of scheduled calls that must be answered within their minute.
const RATE_MIN: f64 = 95.0;
/// The allowed number of failures per thousand calls.
const FAILED_MAX: f64 = 1.0;

/// The results of the minutes so far.
pub(super) struct Report {
    options: Options,
    nodes: Vec<String>,
    /// Memory use in MiB, indexed by minute and then by node.
    memory: Vec<Vec<f64>>,
    answered: u64,
    failed: u64,
    minutes: Vec<Value>,
    /// The application checks that failed.
    pub(super) faults: Vec<String>,
}

/// One pass criterion and its result.
struct Fact {
    text: String,
    holds: bool,
}

impl Report {
    pub(super) fn begin(options: &Options) -> Self {
        Self {
            options: options.clone(),
            nodes: Vec::new(),
            memory: Vec::new(),
            answered: 0,
            failed: 0,
            minutes: Vec::new(),
            faults: Vec::new(),
        }
    }

    pub(super) fn minute(&mut self, calls: Calls, memory: Vec<(String, f64)>) {
        let ms = |quantile| calls.latencies.value_at_quantile(quantile) as f64 / 1e3;
        let (count, p50, p99) = (calls.latencies.len(), ms(0.5), ms(0.99));
        self.answered += count - calls.failed;
        self.failed += calls.failed;
        self.nodes = memory.iter().map(|(name, _)| name.clone()).collect();
        self.memory
            .push(memory.iter().map(|(_, mib)| *mib).collect());
        let number = self.memory.len();
        if self.options.json {
            let memory: Vec<Value> = memory.iter().map(|(_, mib)| json!(mib)).collect();
            self.minutes.push(json!({
                "minute": number, "calls": count, "failed": calls.failed, "p50Ms": p50, "p99Ms": p99, "residentMib": memory,
            }));
            return;
        }
        let memory = memory
            .iter()
            .map(|(name, mib)| format!("  {name} {mib:.1}"));
        println!(
            "minute {number:>3}: {count} calls, {} failed, p50 {p50:.1} ms, p99 {p99:.1} ms; MiB:{}",
            calls.failed,
            memory.collect::<String>()
        );
        if let Some(why) = calls.why {
            println!("            the first that failed: {why}");
        }
    }

    /// Prints each criterion, and returns whether all passed.
    pub(super) fn finish(self) -> bool {
        let facts = self.facts();
        let holds = facts.iter().all(|fact| fact.holds);
        if self.options.json {
            let facts = facts
                .iter()
                .map(|fact| json!({"fact": fact.text, "holds": fact.holds}));
            let facts: Vec<Value> = facts.collect();
            println!(
                "{:#}",
                json!({"nodes": self.nodes, "minutes": self.minutes, "facts": facts, "holds": holds})
            );
        } else {
            println!();
            for Fact { text, holds } in facts {
                println!("{}  {text}", if holds { "holds" } else { "BROKEN" });
            }
        }
        holds
    }

    fn facts(&self) -> Vec<Fact> {
        let minutes = self.memory.len();
        let (from, at_most) = if self.options.is_short() {
            (minutes.div_ceil(3), SHORT_GROWTH_MAX)
        } else {
            (SETTLED_MINUTE, GROWTH_MAX)
        };
        let mut facts: Vec<Fact> = (0..self.nodes.len())
            .map(|node| {
                let settled = Vec::from_iter(self.memory[from - 1..].iter().map(|it| it[node]));
                let (then, now) = trend_ends(&settled);
                let growth = (now / then - 1.0) * 100.0;
                let name = &self.nodes[node];
                Fact {
                    text: format!(
                        "{name}, trend: {then:.1} MiB in minute {from}, {now:.1} in minute {minutes}: {growth:+.1} % (at most {at_most} %)"
                    ),
                    holds: growth <= at_most,
                }
            })
            .collect();
        let due = f64::from(self.options.rate) * 60.0 * minutes as f64;
        let rate = self.answered as f64 / due * 100.0;
        let failed = self.failed as f64 / due * 1000.0;
        facts.push(Fact {
            text: format!(
                "{} calls answered, {rate:.1} % of those that were due (at least {RATE_MIN} %)",
                self.answered
            ),
            holds: rate >= RATE_MIN,
        });
        facts.push(Fact {
            text: format!(
                "{} calls failed (at most {FAILED_MAX} of 1000)",
                self.failed
            ),
            holds: failed <= FAILED_MAX,
        });
        facts.push(Fact {
            text: format!(
                "faults of the balancer, logs, metrics, the schedule and the registry: {:?}",
                self.faults
            ),
            holds: self.faults.is_empty(),
        });
        facts
    }
}

/// The first and the last value of the least-squares line. One minute can be 5 % off it.
fn trend_ends(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let (mean, middle) = (values.iter().sum::<f64>() / count, (count - 1.0) / 2.0);
    let moment: f64 = (values.iter().enumerate())
        .map(|(at, value)| (at as f64 - middle) * value)
        .sum();
    let half_rise = 6.0 * moment / (count * (count + 1.0));
    (mean - half_rise, mean + half_rise)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    /// Returns whether the growth check passes for one node with this memory use per minute.
    fn growth_holds(memory: &[f64]) -> bool {
        let mut report = Report::begin(&Options {
            minutes: u32::try_from(memory.len()).unwrap(),
            rate: 1,
            json: true,
            binary: PathBuf::new(),
        });
        for mib in memory {
            report.minute(Calls::default(), vec![("n1".to_owned(), *mib)]);
        }
        report.facts()[0].holds
    }

    #[test]
    fn memory_has_to_stay_where_it_is_after_five_minutes() {
        let hour = |from: f64, to: f64| {
            let rise = |minute: i32| from + (to - from) * f64::from(minute) / 55.0;
            let settling = [10.0, 50.0, 80.0, 90.0].into_iter();
            let rest = (0..56).map(rise);
            settling.chain(rest).collect::<Vec<_>>()
        };
        assert!(growth_holds(&hour(100.0, 104.0)));
        assert!(!growth_holds(&hour(100.0, 106.0)));
        for (trend_end, last_minute, holds) in [(102.0, 107.0, true), (107.0, 102.0, false)] {
            let mut memory = hour(100.0, trend_end);
            memory[59] = last_minute;
            assert_eq!(growth_holds(&memory), holds);
        }
        assert!(growth_holds(&[50.0, 100.0, 105.0, 110.0]));
        assert!(!growth_holds(&[50.0, 100.0, 110.0, 120.0]));
    }

    #[test]
    fn the_trend_of_a_line_is_that_line() {
        assert_eq!(trend_ends(&[1.0, 3.0, 5.0, 7.0]), (1.0, 7.0));
        assert_eq!(trend_ends(&[4.0]), (4.0, 4.0));
    }

    #[test]
    fn a_soak_that_answers_nothing_does_not_hold() {
        let mut report = Report::begin(&Options {
            minutes: 1,
            rate: 1,
            json: true,
            binary: PathBuf::new(),
        });
        report.minute(Calls::default(), vec![("n1".to_owned(), 1.0)]);
        assert!(!report.finish());
    }
}
