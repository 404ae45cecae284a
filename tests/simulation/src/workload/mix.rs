//! The workload parameters of a run: the clients' request rate, their timeouts, and the frequency of each operation.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use super::request::Kind;
use super::service_mix::ServiceMix;

/// One in this many requests follows the previous request without a pause.
const AT_ONCE_ONE_IN: u32 = 4;

/// The workload parameters that all clients share. Any number can be reduced by hand to simplify a plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Mix {
    /// The average pause between two requests.
    pub pause_ms: u64,
    /// The minimum and maximum timeout of a call.
    #[serde(rename = "patience-ms")]
    pub timeout_ms: (u64, u64),
    /// The maximum number of attempts for one request.
    pub tries: u32,
    /// One in this many `RunTask` requests reuses an earlier client token, half of the time with different parameters.
    pub token_again_one_in: u32,
    /// How many cluster names are used besides `default`.
    pub clusters: u32,
    /// How many families of task definitions there are.
    pub families: u32,
    /// The maximum `count` of a `RunTask` request.
    pub count: u32,
    /// The relative frequency of each kind of request.
    pub weights: Vec<(Kind, u32)>,
    /// The container images to use. An image's name determines how the simulated container behaves.
    pub images: Vec<String>,
    /// One in this many tasks and services uses a capacity provider. 0 disables capacity providers.
    #[serde(default)]
    pub provided_one_in: u32,
    /// The service workload, or `None` if the plan has no services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<ServiceMix>,
}

impl Mix {
    /// Generates random parameters. Some runs mostly write, some mostly read, and some omit certain operations entirely.
    #[must_use]
    pub fn draw(rng: &mut SmallRng) -> Self {
        let timeout_ms = rng.random_range(300..=3000);
        let images = [
            "run",
            "sick:900",
            "job:400:0",
            "job:3000:7",
            "crash",
            "deaf",
            "nopull",
            "nostart",
        ];
        let kept = images
            .iter()
            .filter(|_| rng.random_ratio(3, 4))
            .map(|image| (*image).to_owned());
        let mut images: Vec<String> = kept.collect();
        images.push("run".to_owned());
        Self {
            pause_ms: *pick(rng, &[150, 300, 600, 1200]),
            timeout_ms: (timeout_ms, timeout_ms * rng.random_range(1..=4)),
            tries: rng.random_range(2..=6),
            token_again_one_in: *pick(rng, &[4, 10, 50]),
            clusters: rng.random_range(1..=3),
            families: rng.random_range(1..=3),
            count: rng.random_range(1..=4),
            weights: weights(rng),
            images,
            provided_one_in: 0,
            services: None,
        }
    }

    /// Picks the pause before the next request. It is sometimes zero, because closely spaced calls expose races.
    pub(super) fn pause(&self, rng: &mut SmallRng) -> Duration {
        if rng.random_ratio(1, AT_ONCE_ONE_IN) {
            return Duration::ZERO;
        }
        let longest = self.pause_ms * 2000 * u64::from(AT_ONCE_ONE_IN);
        Duration::from_micros(rng.random_range(0..=longest / u64::from(AT_ONCE_ONE_IN - 1)))
    }

    /// Picks the timeout of a call.
    pub(super) fn time_limit(&self, rng: &mut SmallRng) -> Duration {
        Duration::from_millis(rng.random_range(self.timeout_ms.0..=self.timeout_ms.1))
    }

    /// Picks the kind of the next request by weight.
    pub(super) fn kind(&self, rng: &mut SmallRng) -> Kind {
        let total: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut left = rng.random_range(0..total.max(1));
        for (kind, weight) in &self.weights {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return *kind,
            }
        }
        Kind::DescribeClusters
    }
}

/// Multiplies each default weight by 0, 1 or 2. Registering and running tasks are never disabled, because everything else depends on them.
fn weights(rng: &mut SmallRng) -> Vec<(Kind, u32)> {
    let drawn = Kind::ALL.iter().map(|(kind, weight)| {
        let times = match kind {
            Kind::RunTask | Kind::Register => *pick(rng, &[1, 1, 2]),
            _ => *pick(rng, &[0, 1, 1, 1, 2]),
        };
        (*kind, weight * times)
    });
    drawn.collect()
}

/// Picks a random element of `choices`.
pub(super) fn pick<'a, T>(rng: &mut SmallRng, choices: &'a [T]) -> &'a T {
    &choices[rng.random_range(0..choices.len())]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn equal_seeds_draw_equal_clients_and_others_differ() {
        let text = |seed| format!("{:?}", Mix::draw(&mut SmallRng::seed_from_u64(seed)));
        assert_eq!(text(5), text(5));
        let all: BTreeSet<String> = (0..20).map(text).collect();
        assert_eq!(all.len(), 20);
    }

    #[test]
    fn every_kind_is_drawn_by_its_weight() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut mix = Mix::draw(&mut rng);
        mix.weights = vec![
            (Kind::RunTask, 3),
            (Kind::StopTask, 0),
            (Kind::ListTasks, 1),
        ];
        let drawn: Vec<Kind> = (0..400).map(|_| mix.kind(&mut rng)).collect();
        let count = |kind| drawn.iter().filter(|one| **one == kind).count();
        assert_eq!(count(Kind::StopTask), 0);
        assert!((250..350).contains(&count(Kind::RunTask)));
        assert!((50..150).contains(&count(Kind::ListTasks)));
    }
}
