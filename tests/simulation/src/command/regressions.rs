//! The seeds and plans of `regressions.txt`: those that failed once and must hold, and those that are known to fail.

use anyhow::{Context, Result};

use super::{Arguments, child, report};
use crate::plan::{Application, Plan, Upkeep};
use crate::run::Verdict;

const REGRESSIONS: &str = include_str!("../../regressions.txt");
/// Separates a line's plan from the promise that it is known to break.
const EXPECTED: &str = " is expected to break ";

struct Regression {
    plan: Plan,
    /// The promise that an open fault breaks.
    breaks: Option<String>,
}

/// Runs them all. An expected failure that holds, or breaks another promise, fails too, so that the list stays true.
pub(super) fn run(arguments: &Arguments) -> Result<bool> {
    let (mut plans, mut is_as_listed) = (Vec::new(), true);
    for Regression { plan, breaks } in read(REGRESSIONS)? {
        let Some(promise) = breaks else {
            plans.push(plan);
            continue;
        };
        let verdict = child::run(&plan, arguments.bug.as_deref(), None)?;
        match surprise(&promise, &verdict) {
            None => eprintln!("seed {} breaks {promise}, as expected", plan.seed),
            Some(surprise) => {
                eprintln!("seed {}{EXPECTED}{promise}, but {surprise}", plan.seed);
                is_as_listed = false;
            }
        }
    }
    Ok(report::run_all(arguments, &plans)? && is_as_listed)
}

pub(super) fn plans() -> Result<Vec<Plan>> {
    Ok(read(REGRESSIONS)?.into_iter().map(|it| it.plan).collect())
}

fn surprise(promise: &str, verdict: &Verdict) -> Option<String> {
    match &verdict.broken {
        None => Some("holds: correct its line in regressions.txt".to_owned()),
        Some(breach) if breach.promise == promise => None,
        Some(breach) => Some(format!("breaks {}: {}", breach.promise, breach.what)),
    }
}

fn read(text: &str) -> Result<Vec<Regression>> {
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let regressions = lines.map(|line| {
        let (text, breaks) = match line.split_once(EXPECTED) {
            Some((text, promise)) => (text, Some(promise.to_owned())),
            None => (line, None),
        };
        let plan = plan(text).with_context(|| format!("read regression {line}"))?;
        Ok(Regression { plan, breaks })
    });
    regressions.collect()
}

/// A seed, perhaps with the kind of its world, or a plan as JSON.
fn plan(text: &str) -> Result<Plan> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    match (first.parse(), rest) {
        (Ok(seed), "") => Ok(Plan::draw(seed)),
        (Ok(seed), "with transient faults") => Ok(Plan::draw_transient(seed)),
        (Ok(seed), "with permanent faults") => Ok(Plan::draw(seed).with_permanent_faults()),
        (Ok(seed), "on slow hardware") => Ok(Plan::draw(seed).with_slow_hardware()),
        (Ok(seed), "with permanent faults on slow hardware") => Ok(Plan::draw(seed)
            .with_permanent_faults()
            .with_slow_hardware()),
        (Ok(seed), "with replaced nodes") => {
            Ok(Plan::draw_lasting(seed).draw_services().draw_replacements())
        }
        (Ok(seed), "with an application") => Ok(Plan::of_application(seed, Application::of(seed))),
        (Ok(seed), "with clones") => Ok(Plan::of_upkeep(seed, Upkeep::Clones)),
        (Ok(seed), "with restores") => Ok(Plan::of_upkeep(seed, Upkeep::Restores)),
        (Ok(seed), "with controllers") => Ok(Plan::of_upkeep(seed, Upkeep::of(seed))),
        (Ok(seed), "without services") => Ok(Plan::draw_lasting(seed).without_services()),
        (Ok(seed), "with services") => Ok(Plan::draw_lasting(seed).with_services()),
        _ => Ok(serde_json::from_str(text)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::Breach;

    #[test]
    fn an_expected_failure_must_break_the_promise_that_it_names() {
        let lines = "# why\n7\n8 with services is expected to break I19 availability";
        let listed = read(lines).expect("valid lines");
        let breaks: Vec<_> = listed.iter().map(|it| it.breaks.as_deref()).collect();
        assert_eq!(breaks, [None, Some("I19 availability")]);

        let verdict = |promise: Option<&str>| Verdict {
            broken: promise.map(|promise| Breach {
                promise: promise.to_owned(),
                what: String::new(),
            }),
            ..Verdict::default()
        };
        assert_eq!(surprise("I1", &verdict(Some("I1"))), None);
        assert!(surprise("I1", &verdict(Some("I3"))).is_some());
        assert!(surprise("I1", &verdict(None)).is_some());
    }
}
