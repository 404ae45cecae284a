//! A measured figure with its goal.

use serde::Serialize;
use serde_json::json;

use super::Options;

/// One measurement and its goal.
#[derive(Debug, Serialize)]
pub(super) struct Figure {
    name: String,
    pub(super) value: f64,
    unit: &'static str,
    at_least: Option<f64>,
    at_most: Option<f64>,
}

impl Figure {
    pub(super) fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self {
            name: name.into(),
            value,
            unit,
            at_least: None,
            at_most: None,
        }
    }

    pub(super) fn at_least(self, limit: f64) -> Self {
        Self {
            at_least: Some(limit),
            ..self
        }
    }

    pub(super) fn at_most(self, limit: f64) -> Self {
        Self {
            at_most: Some(limit),
            ..self
        }
    }

    fn is_met(&self) -> bool {
        self.at_least.is_none_or(|limit| self.value >= limit)
            && self.at_most.is_none_or(|limit| self.value <= limit)
    }

    fn print(&self) {
        let goal = self
            .at_least
            .map(|limit| format!("at least {limit}"))
            .or(self.at_most.map(|limit| format!("at most {limit}")));
        let verdict = if self.is_met() { "met" } else { "MISSED" };
        let goal = goal
            .map(|goal| format!("must be {goal}   {verdict}"))
            .unwrap_or_default();
        println!(
            "{:<60}{:>10.2} {:<8}{goal}",
            self.name, self.value, self.unit
        );
    }
}

/// Prints the figures, and returns whether all goals are met.
pub(super) fn conclude(benchmark: &str, figures: &[Figure], options: &Options) -> bool {
    if options.json {
        println!("{}", json!({"benchmark": benchmark, "figures": figures}));
    } else {
        figures.iter().for_each(Figure::print);
    }
    figures.iter().all(Figure::is_met)
}
