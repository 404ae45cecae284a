//! The ready experiments, which are files like anybody's, built in.

/// A ready experiment.
#[derive(Clone, Copy, Debug)]
pub struct Ready {
    /// What `run` knows it by.
    pub name: &'static str,
    /// The file's text.
    pub text: &'static str,
}

macro_rules! ready {
    ($($name:literal),* $(,)?) => {
        &[$(Ready { name: $name, text: include_str!(concat!("../experiments/", $name, ".yaml")) }),*]
    };
}

/// All of them.
pub const READY: &[Ready] = ready![
    "leader-kill",
    "rolling-kill",
    "minority-partition",
    "one-way",
    "flapping-agent",
    "zone-loss",
    "slow-disk",
    "slow-fsync",
    "disk-full",
    "power-cut-all",
    "clock-jump",
    "thundering-herd",
    "upgrade-under-fire",
    "mixed",
];

impl Ready {
    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        READY.iter().find(|ready| ready.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::read;
    use crate::plan::{Census, draw};

    #[test]
    fn every_ready_experiment_is_right_whatever_is_drawn() {
        for ready in READY {
            let file = format!("{}.yaml", ready.name);
            let experiment =
                read(&file, ready.text).unwrap_or_else(|problems| panic!("{problems}"));
            assert_eq!(experiment.name, ready.name);
            assert!(
                !experiment.description.is_empty(),
                "{file} says what it shows"
            );
            let census = Census::of_size(experiment.frame.cluster);
            for seed in 0..200 {
                let plan = draw(&experiment, seed, &census)
                    .unwrap_or_else(|problems| panic!("{file}, seed {seed}: {problems:?}"));
                assert!(
                    !plan.steps.is_empty(),
                    "{file}, seed {seed}: nothing is done"
                );
            }
        }
    }
}
