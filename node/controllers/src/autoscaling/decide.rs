//! The scaling decision: a pure function of a service's situation, its policies' metrics, and what was decided before.

use quorate_core::Millis;
use quorate_services::autoscaling::memory::Memory;

/// A scale-in leaves the metric this far below its target, so that it does not cause the next scale-out.
const SCALE_IN_MARGIN: f64 = 0.9;
/// CloudWatch invokes the policy of an alarm once a minute.
const STEP_EVERY_MS: u64 = 60_000;

/// A service's current task counts and scaling limits.
pub(super) struct Situation {
    pub(super) now: Millis,
    pub(super) desired: u64,
    pub(super) running: u64,
    pub(super) min: u64,
    pub(super) max: u64,
    /// False while scale-in is suspended or a deployment is in progress.
    pub(super) may_scale_in: bool,
    pub(super) may_scale_out: bool,
}

/// A target tracking policy and its metric.
pub(super) struct Tracking {
    pub(super) name: String,
    pub(super) metric: String,
    pub(super) target: f64,
    pub(super) period_ms: u64,
    /// The metric's value for each period of the scale-in window, newest first.
    pub(super) values: Vec<Option<f64>>,
    /// How many of the newest values a scale-out considers.
    pub(super) recent: usize,
    /// The number of tasks that ran throughout the `recent` periods.
    pub(super) tasks: u64,
    pub(super) out_cooldown_ms: u64,
    /// `None` if its scale-in is disabled.
    pub(super) in_cooldown_ms: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) enum Adjustment {
    By(i64),
    /// A change in percent, and the minimum number of tasks to add or remove.
    Percent(i64, u64),
    To(u64),
}

/// A step policy that an alarm invokes.
pub(super) struct Triggered {
    pub(super) name: String,
    /// The cause to record, including the alarm's value and threshold.
    pub(super) cause: String,
    pub(super) adjustment: Adjustment,
    pub(super) has_data: bool,
    pub(super) cooldown_ms: u64,
}

#[derive(Debug, PartialEq)]
pub(super) struct Decision {
    /// The new desired count. It equals the current count only if the maximum prevents a scale-out.
    pub(super) desired: u64,
    pub(super) cause: String,
}

/// The task count that one policy recommends.
struct Recommendation<'a> {
    policy: &'a str,
    count: u64,
    /// The task count from which `count` was computed.
    base: u64,
    cause: String,
}

/// Any policy can scale out, and the largest count wins. Target tracking scales in only if all of its policies agree.
pub(super) fn decide(
    now: &Situation,
    tracking: &[Tracking],
    steps: &[Triggered],
    memory: &mut Memory,
) -> Option<Decision> {
    let (step_outs, step_ins): (Vec<_>, Vec<_>) = steps
        .iter()
        .filter_map(|step| step.recommendation(now, memory))
        .partition(|recommendation| recommendation.count > now.desired);
    let out = tracking
        .iter()
        .filter_map(|one| one.scale_out(now, memory))
        .chain(step_outs)
        .max_by_key(|recommendation| recommendation.count);
    let (recommendation, desired) = if let Some(recommendation) = out {
        let desired = recommendation
            .count
            .clamp(now.min, now.max)
            .max(now.desired);
        now.may_scale_out.then_some((recommendation, desired))?
    } else if now.may_scale_out && steps.iter().any(Triggered::grows) {
        // An alarm still wants more tasks, and only waits for its cooldown.
        return None;
    } else {
        let before = count_before_scale_in(tracking, memory);
        let agreed: Option<Vec<_>> = tracking
            .iter()
            .filter(|one| one.in_cooldown_ms.is_some())
            .map(|one| one.scale_in(now, memory, before))
            .collect();
        let recommendation = agreed
            .into_iter()
            .flatten()
            .chain(step_ins)
            .max_by_key(|recommendation| recommendation.count)?;
        let desired = recommendation.count.clamp(now.min, now.max);
        (now.may_scale_in && desired < now.desired).then_some((recommendation, desired))?
    };
    if desired == now.desired {
        memory
            .at_max
            .is_none()
            .then(|| memory.at_max = Some(now.now))?;
    } else {
        memory.scaled.insert(
            recommendation.policy.to_owned(),
            (now.now, recommendation.base),
        );
        memory.observe(desired, now.now);
    }
    let limit = if desired == recommendation.count {
        String::new()
    } else {
        format!(
            "; it asks for {}, and the capacity is limited to between {} and {}",
            recommendation.count, now.min, now.max
        )
    };
    Some(Decision {
        desired,
        cause: recommendation.cause + &limit,
    })
}

/// If the last change was a scale-in by target tracking, returns the count from which that scale-in was computed.
fn count_before_scale_in(tracking: &[Tracking], memory: &Memory) -> Option<u64> {
    let (desired, since) = memory.desired?;
    let mut scalings = tracking
        .iter()
        .filter_map(|one| memory.scaled.get(&one.name));
    scalings
        .find(|(at, base)| *at == since && *base > desired)
        .map(|(_, base)| *base)
}

impl Tracking {
    /// Recommends a scale-out if the metric exceeds its target. During the cooldown, the load must need more tasks than the last
    /// scale-out added.
    fn scale_out(&self, now: &Situation, memory: &Memory) -> Option<Recommendation<'_>> {
        let recent: Vec<f64> = self
            .values
            .iter()
            .take(self.recent)
            .flatten()
            .copied()
            .collect();
        self.values
            .first()?
            .filter(|newest| *newest > self.target)?;
        let value = recent.iter().sum::<f64>() / recent.len() as f64;
        let before = memory
            .cooling(&self.name, self.out_cooldown_ms, now.now)
            .unwrap_or(u64::MAX);
        // When scaling from zero tasks, as for a queue, treat the metric as the load of one task.
        let base = self.tasks.min(before).min(now.desired).max(1);
        let count = (base as f64 * value / self.target).ceil() as u64;
        (count > now.desired && value > self.target).then(|| Recommendation {
            policy: &self.name,
            count,
            base,
            cause: self.cause("averaged", value, self.recent, base),
        })
    }

    /// Recommends a scale-in. Every period must have a value, and the highest task count in the window must be known. That count
    /// is the current one if it has lasted for the whole window, and `count_before` after a scale-in. If fewer tasks ran, as in a
    /// full cluster, the load is overestimated.
    fn scale_in(
        &self,
        now: &Situation,
        memory: &Memory,
        count_before: Option<u64>,
    ) -> Option<Recommendation<'_>> {
        let unchanged_ms = now.now.since_ms(memory.desired?.1);
        if unchanged_ms < self.in_cooldown_ms? || now.running == 0 {
            return None;
        }
        let window_ms = self.values.len() as u64 * self.period_ms;
        let base = if unchanged_ms >= window_ms {
            now.desired
        } else {
            count_before?
        };
        let peak = self
            .values
            .iter()
            .try_fold(0.0, |peak: f64, value| Some(peak.max((*value)?)))?;
        let count = (base as f64 * peak / (self.target * SCALE_IN_MARGIN)).ceil() as u64;
        (count < now.desired).then(|| Recommendation {
            policy: &self.name,
            count,
            base,
            cause: self.cause("was at most", peak, self.values.len(), base),
        })
    }

    fn cause(&self, verb: &str, value: f64, periods: usize, tasks: u64) -> String {
        let Self {
            name,
            metric,
            target,
            ..
        } = self;
        format!(
            "policy {name}: {metric} {verb} {value:.1} over {} s at a task count of {tasks}, and its target is {target}",
            periods as u64 * self.period_ms / 1000
        )
    }
}

impl Triggered {
    fn grows(&self) -> bool {
        matches!(
            self.adjustment,
            Adjustment::By(1..) | Adjustment::Percent(1.., _)
        )
    }

    /// Recommends the step's task count. During the cooldown, a scale-out is computed from the capacity before the previous
    /// scaling, and a scale-in waits.
    fn recommendation(&self, now: &Situation, memory: &Memory) -> Option<Recommendation<'_>> {
        let before = memory.cooling(&self.name, self.cooldown_ms.max(STEP_EVERY_MS), now.now);
        let base = before.map_or(now.desired, |before| before.min(now.desired));
        // As in ECS, a scale-out counts from the running tasks, and ignores tasks that could not start.
        let base = if self.grows() {
            base.min(now.running)
        } else {
            base
        };
        let count = match self.adjustment {
            Adjustment::By(change) => base.saturating_add_signed(change),
            Adjustment::Percent(percent, least) => {
                let change = (base * percent.unsigned_abs() / 100).max(least.max(1)) as i64;
                base.saturating_add_signed(change * percent.signum())
            }
            Adjustment::To(count) => count,
        };
        let has_rested = memory
            .desired
            .is_some_and(|(_, since)| now.now.since_ms(since) >= STEP_EVERY_MS);
        let may_shrink = !self.grows() && before.is_none() && self.has_data && has_rested;
        (count > now.desired || count < now.desired && may_shrink).then(|| Recommendation {
            policy: &self.name,
            count,
            base,
            cause: self.cause.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn situation(second: u64, desired: u64) -> Situation {
        Situation {
            now: Millis(second * 1000),
            desired,
            running: desired,
            min: 1,
            max: 10,
            may_scale_in: true,
            may_scale_out: true,
        }
    }

    fn cpu(values: &[Option<f64>], tasks: u64) -> Tracking {
        Tracking {
            name: "cpu".to_owned(),
            metric: "CPU".to_owned(),
            target: 50.0,
            period_ms: 10_000,
            values: values.to_vec(),
            recent: 2,
            tasks,
            out_cooldown_ms: 30_000,
            in_cooldown_ms: Some(60_000),
        }
    }

    fn rested(desired: u64) -> Memory {
        Memory {
            desired: Some((desired, Millis(0))),
            ..Memory::default()
        }
    }

    /// Simulates `load`, given in percent of one task, and returns each scaling as `SECOND:COUNT`. New tasks take 20 s to start.
    fn follow(load: impl Fn(u64) -> f64) -> String {
        let (mut memory, mut counts, mut values, mut changes) =
            (rested(2), vec![2; 5], Vec::new(), Vec::new());
        for second in (10..1200).step_by(10) {
            let at_least = |periods| {
                counts
                    .iter()
                    .rev()
                    .take(periods)
                    .copied()
                    .min()
                    .unwrap_or(0)
            };
            let (desired, running) = (at_least(1), at_least(3));
            values.insert(0, Some(load(second) / running as f64));
            values.resize(6, None);
            let decision = decide(
                &Situation {
                    running,
                    ..situation(second, desired)
                },
                &[cpu(&values, at_least(4))],
                &[],
                &mut memory,
            );
            counts.push(decision.map_or(desired, |one| one.desired));
            changes.extend(
                counts
                    .last()
                    .filter(|count| **count != desired)
                    .map(|count| format!("{second}:{count}")),
            );
        }
        changes.join(" ")
    }

    #[test]
    fn target_tracking_follows_a_load_without_oscillating() {
        assert_eq!(
            follow(|second| if (100..500).contains(&second) {
                290.0
            } else {
                80.0
            }),
            "100:4 110:6 550:2"
        );
        assert_eq!(
            follow(|second| if second % 40 == 0 { 148.0 } else { 102.0 }),
            "10:3"
        );
        assert_eq!(follow(|_| 5000.0), "10:10");
    }

    #[test]
    fn nothing_scales_in_without_every_value_or_in_a_deployment_or_against_another_policy() {
        let count = |now: Situation, policies: &[Tracking]| {
            decide(&now, policies, &[], &mut rested(8)).map(|one| one.desired)
        };
        let (idle, mut gap) = ([Some(10.0); 6], [Some(10.0); 6]);
        gap[3] = None;
        assert_eq!(count(situation(600, 8), &[cpu(&idle, 8)]), Some(2));
        assert_eq!(count(situation(59, 8), &[cpu(&idle, 8)]), None);
        for (running, expected) in [(4, Some(2)), (0, None)] {
            let short_of_room = Situation {
                running,
                ..situation(600, 8)
            };
            assert_eq!(count(short_of_room, &[cpu(&idle, running)]), expected);
        }
        assert_eq!(count(situation(600, 8), &[cpu(&gap, 8)]), None);
        assert_eq!(
            count(
                Situation {
                    may_scale_in: false,
                    ..situation(600, 8)
                },
                &[cpu(&idle, 8)]
            ),
            None
        );
        assert_eq!(
            count(
                situation(600, 8),
                &[cpu(&idle, 8), cpu(&[Some(48.0); 6], 8)]
            ),
            None
        );
        assert_eq!(
            count(
                situation(600, 8),
                &[cpu(&idle, 8), cpu(&[Some(30.0); 6], 8)]
            ),
            Some(6)
        );
    }

    #[test]
    fn a_second_scale_in_waits_only_for_the_cooldown_and_assumes_the_earlier_count() {
        let (mut memory, mut desired) = (rested(8), 8);
        for (second, peak, is_set_by_hand, expected) in [
            (900, 30.0, false, 6),
            (950, 10.0, false, 6),
            (960, 20.0, false, 4),
            (1020, 20.0, false, 4),
            (1030, 15.0, false, 3),
            (1930, 15.0, false, 1),
            (2000, 1.0, true, 5),
            (2890, 1.0, false, 5),
            (2900, 1.0, false, 1),
        ] {
            if is_set_by_hand {
                desired = expected;
                memory.observe(desired, Millis(second * 1000));
            }
            let policies = [cpu(&[Some(peak); 90], desired)];
            desired = decide(&situation(second, desired), &policies, &[], &mut memory)
                .map_or(desired, |one| one.desired);
            assert_eq!(desired, expected, "at {second}");
        }
    }

    #[test]
    fn a_step_is_not_repeated_in_its_cooldown_and_a_larger_one_adds_the_difference() {
        let (mut memory, mut desired) = (rested(4), 4);
        for (second, adjustment, has_data, expected) in [
            (100, Adjustment::By(2), true, 6),
            (110, Adjustment::By(2), true, 6),
            (120, Adjustment::By(3), true, 7),
            (200, Adjustment::By(-1), true, 7),
            (240, Adjustment::Percent(10, 2), true, 9),
            (400, Adjustment::Percent(-50, 0), false, 9),
            (410, Adjustment::Percent(-50, 0), true, 5),
            (420, Adjustment::To(0), true, 5),
            (600, Adjustment::To(0), true, 1),
        ] {
            let step = Triggered {
                name: "step".to_owned(),
                cause: String::new(),
                adjustment,
                has_data,
                cooldown_ms: 120_000,
            };
            desired = decide(&situation(second, desired), &[], &[step], &mut memory)
                .map_or(desired, |one| one.desired);
            assert_eq!(desired, expected, "at {second}");
        }
    }
}
