//! The built-in experiments. They are ordinary experiment files that are embedded in the binary.

/// A built-in experiment.
#[derive(Clone, Copy, Debug)]
pub struct BuiltIn {
    /// The experiment's name on the command line.
    pub name: &'static str,
    /// The file's text.
    pub text: &'static str,
}

macro_rules! ready {
    ($($name:literal),* $(,)?) => {
        &[$(BuiltIn { name: $name, text: include_str!(concat!("../experiments/", $name, ".yaml")) }),*]
    };
}

/// All built-in experiment files.
pub const BUILT_IN: &[BuiltIn] = ready![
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

impl BuiltIn {
    /// Looks up a built-in experiment by name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        BUILT_IN.iter().find(|ready| ready.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::read;
    use crate::plan::{Roster, draw};

    #[test]
    fn built_in_experiments_give_valid_plans_for_many_seeds() {
        for ready in BUILT_IN {
            let file = format!("{}.yaml", ready.name);
            let experiment =
                read(&file, ready.text).unwrap_or_else(|problems| panic!("{problems}"));
            assert_eq!(experiment.name, ready.name);
            assert!(
                !experiment.description.is_empty(),
                "{file} has no description"
            );
            let roster = Roster::of_size(experiment.frame.cluster);
            for seed in 0..200 {
                let plan = draw(&experiment, seed, &roster)
                    .unwrap_or_else(|problems| panic!("{file}, seed {seed}: {problems:?}"));
                assert!(
                    !plan.steps.is_empty(),
                    "{file}, seed {seed}: the plan has no steps"
                );
            }
        }
    }
}
