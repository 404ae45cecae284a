//! A cluster's capacity providers, and the strategies that distribute tasks among them.

use serde::{Deserialize, Serialize};

use crate::ids::ProviderName;

/// ECS's limit on the entries of one strategy.
pub const STRATEGY_MAX: usize = 20;

/// One entry of a capacity provider strategy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrategyItem {
    /// The provider.
    pub provider: ProviderName,
    /// The number of tasks that this provider gets before other providers get any.
    #[serde(default)]
    pub base: u64,
    /// The provider's relative share of the remaining tasks.
    #[serde(default)]
    pub weight: u64,
}

/// A cluster's capacity providers and default strategy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The providers that are attached to it.
    pub providers: Vec<ProviderName>,
    /// The default strategy, for tasks with neither a launch type nor a strategy. May be empty.
    pub strategy: Vec<StrategyItem>,
}

/// The part of a capacity provider's document that placement acts on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSpec {
    /// The name of its Auto Scaling group, where it has one.
    pub group: Option<String>,
}

/// A strategy that ECS would refuse (InvalidParameterException).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StrategyError {
    /// More than [`STRATEGY_MAX`].
    #[error(
        "A capacity provider strategy can contain a maximum of {STRATEGY_MAX} capacity providers."
    )]
    TooMany,
    /// A provider given twice.
    #[error(
        "A capacity provider strategy cannot contain the same capacity provider more than once: {0}."
    )]
    Twice(ProviderName),
    /// More than one provider has a base.
    #[error(
        "Only one capacity provider in a capacity provider strategy can have a base value greater than zero."
    )]
    Bases,
    /// All weights are 0.
    #[error(
        "At least one capacity provider in a capacity provider strategy must have a weight value greater than zero."
    )]
    NoWeight,
    /// Fargate providers are mixed with other providers.
    #[error(
        "A capacity provider strategy cannot contain a mix of capacity providers using Auto Scaling groups and Fargate providers. Specify one or the other and try again."
    )]
    Mixed,
}

/// Validates a strategy as ECS does. An empty list means no strategy. A cluster may store a strategy that cannot launch tasks;
/// see [`check_weights`].
pub fn check_strategy(strategy: &[StrategyItem]) -> Result<(), StrategyError> {
    if strategy.len() > STRATEGY_MAX {
        return Err(StrategyError::TooMany);
    }
    for (place, item) in strategy.iter().enumerate() {
        let is_duplicate = |other: &StrategyItem| other.provider == item.provider;
        if strategy[..place].iter().any(is_duplicate) {
            return Err(StrategyError::Twice(item.provider.clone()));
        }
    }
    if strategy.iter().filter(|item| item.base > 0).count() > 1 {
        return Err(StrategyError::Bases);
    }
    let reserved = strategy.iter().filter(|item| item.provider.is_reserved());
    if ![0, strategy.len()].contains(&reserved.count()) {
        return Err(StrategyError::Mixed);
    }
    Ok(())
}

/// Checks that a strategy can launch tasks: with several providers, at least one needs a weight. A single provider gets all
/// tasks, whatever its weight.
pub fn check_weights(strategy: &[StrategyItem]) -> Result<(), StrategyError> {
    if strategy.len() > 1 && strategy.iter().all(|item| item.weight == 0) {
        return Err(StrategyError::NoWeight);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn item(provider: &str, base: u64, weight: u64) -> StrategyItem {
        StrategyItem {
            provider: provider.parse().unwrap(),
            base,
            weight,
        }
    }

    #[test]
    fn strategies_are_checked_as_ecs_does() {
        assert_eq!(check_strategy(&[]), Ok(()));
        let good = [item("a", 2, 0), item("b", 0, 1)];
        assert_eq!(check_strategy(&good), Ok(()));
        let many: Vec<_> = (0..21).map(|n| item(&format!("p{n}"), 0, 1)).collect();
        assert_eq!(check_strategy(&many), Err(StrategyError::TooMany));
        assert_eq!(check_strategy(&many[1..]), Ok(()));
        let twice = [item("a", 0, 1), item("a", 0, 1)];
        let duplicate = StrategyError::Twice("a".parse().unwrap());
        assert_eq!(check_strategy(&twice), Err(duplicate));
        let bases = [item("a", 1, 1), item("b", 1, 1)];
        assert_eq!(check_strategy(&bases), Err(StrategyError::Bases));
        let weightless = [item("a", 1, 0), item("b", 0, 0)];
        assert_eq!(check_strategy(&weightless), Ok(()));
        assert_eq!(check_weights(&weightless), Err(StrategyError::NoWeight));
        assert_eq!(check_weights(&weightless[1..]), Ok(()));
        let mixed = [item("a", 0, 1), item("FARGATE", 0, 1)];
        assert_eq!(check_strategy(&mixed), Err(StrategyError::Mixed));
    }
}
