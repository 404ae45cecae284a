//! Formats the placement scores in a DescribePlacement response.

use quorate_operations::admin;

/// An instance's value for each placement strategy, in the order in which they are compared.
pub fn strategy_scores(instance: &admin::Candidate) -> String {
    let each: Vec<String> = instance
        .score
        .iter()
        .flat_map(|score| &score.strategies)
        .map(strategy_score)
        .collect();
    each.join(", ")
}

/// Describes an instance's score for one strategy. The lowest score wins.
fn strategy_score(score: &admin::StrategyScore) -> String {
    let (strategy, value) = (&score.strategy, score.value);
    match strategy.trim_end_matches(')').split_once('(') {
        Some(("spread", field)) => format!(
            "{value} in its {}",
            field
                .rsplit([':', '.'])
                .next()
                .unwrap_or(field)
                .replace("instanceId", "instance")
        ),
        Some(("binpack", "memory")) => format!("{value} MiB left"),
        Some(("binpack", _)) => format!("{value} CPU left"),
        _ => format!("drew {value}"),
    }
}
