//! Invariant I2 (linearizability), checked by search: for each object, some order of its operations must explain every response.
//!
//! The search uses only requests and responses. It ignores log indexes, so it cannot share a bug with the index-based I2 checks.
//! Searching is expensive, so each object's history is split into *windows* at points where no call is in flight. If there are
//! too many windows, a random sample is searched, and the verdict reports how many were skipped.

mod lifecycle;
mod search;
mod value;

use std::collections::BTreeMap;
use std::fmt;

use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use self::lifecycle::{ALL, LifecycleModel, LifecycleOp};
use self::search::{Object, Operation, Verdict, search};
use self::value::{Interner, RegisterModel, ValueOp};
use super::{Context, Invariant, Seen};
use crate::history::{Call, Event, What};

/// The most windows searched per kind of object. This covers a run of several minutes completely and takes seconds.
const WINDOWS: usize = 2_000;

/// The number of operations after which a window may end. A window's initial state is unknown, so short windows detect less.
const OPERATIONS: usize = 32;

/// How many of the preceding responses a violation message lists.
const RESPONSES_LISTED: usize = 6;

/// Collects each object's operations, and searches for a linearization when the run ends.
pub struct Linear {
    seed: u64,
    open: BTreeMap<u64, Call>,
    lifecycles: BTreeMap<String, Vec<Operation<LifecycleOp>>>,
    checks_values: bool,
    values: BTreeMap<String, Vec<Operation<ValueOp>>>,
    interner: Interner,
    /// The number of windows that were not sampled, or that had too many orders to try.
    passed_over: u64,
}

impl Linear {
    /// Creates a check of both lifecycles and values. `seed` determines which windows are sampled.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            open: BTreeMap::new(),
            lifecycles: BTreeMap::new(),
            checks_values: true,
            values: BTreeMap::new(),
            interner: Interner::default(),
            passed_over: 0,
        }
    }

    /// Creates a check of lifecycles only. Use it when clients update a service's desired count and task definition separately,
    /// because the search then cannot tell which combined value was written.
    #[must_use]
    pub fn lifecycles_only(seed: u64) -> Self {
        Self {
            checks_values: false,
            ..Self::new(seed)
        }
    }
}

impl Invariant for Linear {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => self.begin(event),
            Seen::Answer(call) => {
                self.open.remove(&call.id);
                self.on_response(call);
            }
            Seen::Ended => self.check(context),
            Seen::Status(_) => {}
        }
    }

    fn passed_over(&self) -> u64 {
        self.passed_over
    }
}

impl Linear {
    fn begin(&mut self, event: &Event) {
        if let Some(call) = Call::begun(event) {
            self.open.insert(call.id, call);
        } else if let What::NotSent { call } = &event.what {
            self.open.remove(call);
        }
    }

    fn on_response(&mut self, call: &Call) {
        let returned = call.output().is_some() || call.refusal().is_some();
        let to_us = if returned { call.ended_us } else { u64::MAX };
        for (object, what) in lifecycle::lifecycle_ops(call) {
            self.lifecycles.entry(object).or_default().push(Operation {
                from_us: call.invoked_us,
                to_us,
                what,
            });
        }
        if !self.checks_values {
            return;
        }
        for (register, what) in self.interner.operations_of(call) {
            self.values.entry(register).or_default().push(Operation {
                from_us: call.invoked_us,
                to_us,
                what,
            });
        }
    }

    fn check(&mut self, context: &mut Context<'_>) {
        for call in std::mem::take(&mut self.open).into_values() {
            self.on_response(&call);
        }
        // An object's state before the first recorded call is unknown, so every initial state is allowed.
        let lifecycles = search_windows::<LifecycleModel>(
            &self.lifecycles,
            |_| ALL.to_vec(),
            self.seed,
            context,
        );
        self.values.values_mut().for_each(value::drop_unread);
        let values =
            search_windows::<RegisterModel>(&self.values, value::starts, self.seed, context);
        self.passed_over = lifecycles + values;
    }
}

/// Searches the histories of one kind of object, sampling if necessary. `starts` gives the possible initial states of a window.
/// Returns the number of windows that were skipped or undecided.
fn search_windows<T: Object<What: Clone + PartialEq + fmt::Debug>>(
    histories: &BTreeMap<String, Vec<Operation<T::What>>>,
    starts: impl Fn(&[Operation<T::What>]) -> Vec<T::State>,
    seed: u64,
    context: &mut Context<'_>,
) -> u64 {
    let mut windows: Vec<(&String, Vec<Operation<T::What>>)> = Vec::new();
    for (object, operations) in histories {
        let cut = cut(operations.clone()).into_iter();
        windows.extend(cut.map(|window| (object, window)));
    }
    windows.shuffle(&mut SmallRng::seed_from_u64(seed));
    let mut passed_over = windows.len().saturating_sub(WINDOWS) as u64;
    for (object, mut window) in windows.into_iter().take(WINDOWS) {
        T::simplify(&mut window);
        match search::<T>(&window, &starts(&window)) {
            Verdict::Linearizable => context.count_check(),
            Verdict::Not => {
                context.count_check();
                let ended_us = context.at_us;
                let (text, at_us) = first_wrong::<T>(&window, &starts(&window));
                context.at_us = at_us;
                context.broken(
                    None,
                    format!("{object} is not linearizable: no order explains {text}"),
                );
                context.at_us = ended_us;
            }
            Verdict::Unknown => passed_over += 1,
        }
    }
    passed_over
}

/// Finds the first response that no order explains. Returns a description that includes the preceding responses, and the
/// response's time. Calls that were in flight at that time are treated as having an unknown outcome.
fn first_wrong<T: Object<What: Clone + fmt::Debug>>(
    window: &[Operation<T::What>],
    starts: &[T::State],
) -> (String, u64) {
    let mut answers: Vec<_> = window.iter().filter(|one| one.to_us < u64::MAX).collect();
    answers.sort_by_key(|one| one.to_us);
    let is_wrong = |at_us: u64| {
        let begun = window.iter().filter(|one| one.from_us <= at_us).cloned();
        let known = begun.map(|one| Operation {
            to_us: if one.to_us > at_us {
                u64::MAX
            } else {
                one.to_us
            },
            ..one
        });
        search::<T>(&known.collect::<Vec<_>>(), starts) == Verdict::Not
    };
    let first = answers.iter().position(|one| is_wrong(one.to_us));
    let position = first.unwrap_or(answers.len() - 1);
    let describe = |one: &Operation<T::What>| {
        let [from, to] = [one.from_us, one.to_us].map(|us| us as f64 / 1e6);
        format!("{:?} ({from:.3} to {to:.3} s)", one.what)
    };
    let before = answers[position.saturating_sub(RESPONSES_LISTED)..position].iter();
    let before: Vec<String> = before.map(|one| describe(one)).collect();
    let text = format!(
        "{} after {}",
        describe(answers[position]),
        before.join(", ")
    );
    (text, answers[position].to_us)
}

/// Splits a history into windows at points where no call is in flight. An operation that never returned may take effect at any
/// later time, so it is added to every later window. Of several identical such operations, only the first is kept.
fn cut<W: Clone + PartialEq>(mut operations: Vec<Operation<W>>) -> Vec<Vec<Operation<W>>> {
    operations.sort_by_key(|one| (one.from_us, one.to_us));
    let mut windows = Vec::new();
    let (mut lost, mut current, mut until_us): (Vec<Operation<W>>, Vec<Operation<W>>, u64) =
        Default::default();
    for operation in operations {
        if operation.from_us > until_us && current.len() >= OPERATIONS {
            windows.push([lost.clone(), std::mem::take(&mut current)].concat());
        }
        if operation.to_us < u64::MAX {
            until_us = until_us.max(operation.to_us);
            current.push(operation);
        } else if lost.iter().all(|known| known.what != operation.what) {
            lost.push(operation);
        }
    }
    if !current.is_empty() {
        windows.push([lost, current].concat());
    }
    windows
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::harness::Harness;
    use super::*;

    fn create(harness: &mut Harness) {
        let call = harness.call(1, "CreateCluster", json!({ "clusterName": "c0" }));
        harness.answer(
            call,
            200,
            json!({ "cluster": { "clusterArn": "cluster/c0" } }),
        );
    }

    fn observe(harness: &mut Harness, status: Option<&str>) {
        let call = harness.call(2, "DescribeClusters", json!({ "clusters": ["c0"] }));
        let found: Vec<Value> = status
            .map(|status| json!({ "clusterName": "c0", "status": status }))
            .into_iter()
            .collect();
        let missing: Vec<Value> = (found.is_empty())
            .then(|| json!({ "arn": "cluster/c0", "reason": "MISSING" }))
            .into_iter()
            .collect();
        harness.answer(call, 200, json!({ "clusters": found, "failures": missing }));
    }

    #[test]
    fn an_ordered_lifecycle_passes() {
        let mut harness = Harness::new(Linear::new(7));
        observe(&mut harness, None);
        create(&mut harness);
        observe(&mut harness, Some("ACTIVE"));
        harness.call(1, "DeleteCluster", json!({ "cluster": "c0" }));
        observe(&mut harness, Some("ACTIVE"));
        observe(&mut harness, Some("INACTIVE"));
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn a_cluster_that_is_not_seen_after_it_was_made_is_found() {
        let mut harness = Harness::new(Linear::new(7));
        create(&mut harness);
        observe(&mut harness, None);
        harness.end();
        harness.assert_broken("cluster c0 is not linearizable");
    }

    #[test]
    fn the_first_wrong_response_is_reported() {
        let mut harness = Harness::new(Linear::new(7));
        create(&mut harness);
        observe(&mut harness, Some("ACTIVE"));
        observe(&mut harness, Some("INACTIVE"));
        for _ in 0..9 {
            create(&mut harness);
        }
        harness.end();
        harness.assert_broken("explains Read(Ended)");
    }

    #[test]
    fn a_read_that_goes_back_is_found_also_with_an_unknown_outcome() {
        let mut harness = Harness::new(Linear::new(7));
        create(&mut harness);
        harness.call(1, "DeleteCluster", json!({ "cluster": "c0" }));
        observe(&mut harness, Some("INACTIVE"));
        observe(&mut harness, Some("ACTIVE"));
        harness.end();
        harness.assert_broken("cluster c0 is not linearizable");
    }

    #[test]
    fn a_task_that_runs_again_after_its_stop_is_found() {
        let mut harness = Harness::new(Linear::new(7));
        let arn = json!({ "taskArn": "task/default/7" });
        let run = harness.call(1, "RunTask", json!({}));
        harness.answer(run, 200, json!({ "tasks": [arn] }));
        let stop = harness.call(1, "StopTask", json!({ "task": "7" }));
        harness.answer(stop, 200, json!({ "task": arn }));
        let observe = harness.call(1, "DescribeTasks", json!({ "tasks": ["7"] }));
        harness.answer(observe, 200, json!({ "tasks": [{ "taskArn": "task/default/7", "desiredStatus": "RUNNING" }], "failures": [] }));
        harness.end();
        harness.assert_broken("task 7 is not linearizable");
    }

    fn tag(harness: &mut Harness, value: &str) {
        let tags = json!([{ "key": "register", "value": value }]);
        harness.complete_call(
            1,
            "TagResource",
            json!({ "resourceArn": "c0", "tags": tags }),
            1,
            json!({}),
        );
    }

    fn look_at_tag(harness: &mut Harness, value: &str) {
        let tags = json!([{ "key": "register", "value": value }]);
        let asked = json!({ "resourceArn": "c0" });
        harness.complete_call(2, "ListTagsForResource", asked, 1, json!({ "tags": tags }));
    }

    #[test]
    fn a_value_that_is_read_as_it_was_written_passes() {
        let mut harness = Harness::new(Linear::new(7));
        look_at_tag(&mut harness, "before");
        tag(&mut harness, "a");
        look_at_tag(&mut harness, "a");
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn a_value_that_is_back_is_found() {
        let mut harness = Harness::new(Linear::new(7));
        tag(&mut harness, "a");
        tag(&mut harness, "b");
        look_at_tag(&mut harness, "a");
        harness.end();
        harness.assert_broken("tag register of c0 is not linearizable");
    }

    fn lengths(windows: &[Vec<Operation<LifecycleOp>>]) -> Vec<usize> {
        windows.iter().map(Vec::len).collect()
    }

    #[test]
    fn long_histories_are_cut_where_nothing_is_under_way() {
        let operation = |number: u64| Operation {
            from_us: number * 10,
            to_us: number * 10 + 5,
            what: LifecycleOp::Create,
        };
        let windows = cut((0..100).map(operation).collect());
        assert_eq!(lengths(&windows), [32, 32, 32, 4]);
    }

    #[test]
    fn nothing_is_left_out_however_much_never_returned_or_overlaps() {
        let lost = |number: u64| Operation {
            from_us: number * 10,
            to_us: u64::MAX,
            what: [LifecycleOp::Create, LifecycleOp::End][usize::try_from(number % 2).unwrap()],
        };
        let overlapping = |number: u64| Operation {
            from_us: 5_000 + number * 10,
            to_us: 5_000 + number * 10 + 15,
            what: LifecycleOp::Create,
        };
        let all = (0..300)
            .map(lost)
            .chain((0..300).map(overlapping))
            .collect();
        assert_eq!(lengths(&cut(all)), [302]);
    }

    #[test]
    fn skipped_windows_are_counted() {
        let mut linear = Linear::new(7);
        for number in 0..WINDOWS + 5 {
            let made = Operation {
                from_us: 1,
                to_us: 2,
                what: LifecycleOp::Create,
            };
            linear.lifecycles.insert(number.to_string(), vec![made]);
        }
        let (mut broken, mut looked) = (Vec::new(), 0);
        linear.check(&mut Context {
            at_us: 3,
            reached: 0,
            invariant: "it",
            broken: &mut broken,
            looked: &mut looked,
        });
        assert_eq!((looked, linear.passed_over()), (WINDOWS as u64, 5));
    }
}
