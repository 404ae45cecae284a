//! The rows of DescribePlacement.

use serde_json::Value;

use crate::{list, text};

/// An instance's value for each placement strategy, in the order in which they are compared.
pub fn strategy_scores(instance: &Value) -> String {
    let each: Vec<String> = list(instance, "/score/strategies")
        .iter()
        .map(strategy_score)
        .collect();
    each.join(", ")
}

/// What one strategy counts on an instance. The lowest value wins.
fn strategy_score(score: &Value) -> String {
    let (strategy, value) = (text(score, "/strategy"), text(score, "/value"));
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
