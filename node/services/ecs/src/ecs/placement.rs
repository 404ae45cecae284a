//! Parses the placement members of requests: constraints, strategies, and expressions of the cluster query language.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_core::documents::{DefinitionSpec, ServiceConstraint, ServiceStrategy};
use quorate_core::placement::{
    CONSTRAINTS_MAX, Constraint, Expression, RuleError, Rules, STRATEGIES_MAX, Strategy,
};
use serde::Deserialize;

/// The limit on the compiled patterns of one request, which are matched against every instance or task.
const PATTERNS_MAX_KIB: usize = 128;

/// `placementConstraints` and `placementStrategy` of a call.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PlacementRequest {
    placement_constraints: Vec<WantedConstraint>,
    placement_strategy: Vec<WantedStrategy>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WantedConstraint {
    r#type: String,
    expression: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WantedStrategy {
    r#type: String,
    field: String,
}

impl PlacementRequest {
    /// Validates the syntax, which needs no task definition.
    pub(crate) fn check(&self) -> Result<(), Exception> {
        self.rules(&DefinitionSpec::default()).map(drop)
    }

    /// Validates the placement and returns the form that a service stores. The scheduler builds rules from it for each definition
    /// that it deploys.
    pub(crate) fn of_service(
        &self,
    ) -> Result<(Vec<ServiceConstraint>, Vec<ServiceStrategy>), Exception> {
        self.check()?;
        let constraints = self.placement_constraints.iter();
        let constraints = constraints.map(|one| ServiceConstraint {
            kind: one.r#type.clone(),
            expression: one.expression.clone(),
        });
        let strategies = self.placement_strategy.iter();
        let strategies = strategies.map(|one| ServiceStrategy {
            kind: one.r#type.clone(),
            field: one.field.clone(),
        });
        Ok((constraints.collect(), strategies.collect()))
    }

    /// The placement rules for tasks of `definition`. The definition's own constraints count towards the limit.
    pub(crate) fn rules(&self, definition: &DefinitionSpec) -> Result<Rules, Exception> {
        let (constraints, strategies) = (&self.placement_constraints, &self.placement_strategy);
        let left = CONSTRAINTS_MAX.saturating_sub(definition.member_of.len());
        if constraints.len() > left {
            return Err(Exception::invalid_parameter(format!(
                "Placement constraints can not have more than {CONSTRAINTS_MAX} entries, those of the task definition included."
            )));
        }
        check_at_most("Placement strategy", strategies, STRATEGIES_MAX)?;
        let constraints = constraints
            .iter()
            .map(|one| Constraint::parse(&one.r#type, &one.expression));
        let strategies = strategies
            .iter()
            .map(|one| Strategy::parse(&one.r#type, &one.field));
        let constraints: Result<_, _> = constraints.collect();
        let strategies: Result<_, _> = strategies.collect();
        let rules = Rules::new(
            definition,
            constraints.map_err(refusal)?,
            strategies.map_err(refusal)?,
        )
        .map_err(refusal)?;
        check_patterns(rules.constraints.iter().filter_map(|one| match one {
            Constraint::MemberOf(expression) => Some(expression),
            Constraint::DistinctInstance | Constraint::Capacity(_) => None,
        }))?;
        Ok(rules)
    }
}

fn check_patterns<'a>(all: impl Iterator<Item = &'a Expression>) -> Result<(), Exception> {
    if all.map(Expression::pattern_bytes).sum::<usize>() > PATTERNS_MAX_KIB << 10 {
        return Err(Exception::invalid_parameter(format!(
            "The patterns of the expressions compile to more than {PATTERNS_MAX_KIB} KiB. Use fewer patterns, or smaller counts in braces."
        )));
    }
    Ok(())
}

/// A filter in the cluster query language; none if it is empty.
pub(crate) fn filter(text: Option<&str>) -> Result<Option<Expression>, Exception> {
    let text = text.filter(|text| !text.trim().is_empty());
    let parsed = text.map(Expression::parse).transpose();
    let parsed = parsed.map_err(|error| refusal(error.into()))?;
    check_patterns(parsed.iter())?;
    Ok(parsed)
}

fn refusal(error: RuleError) -> Exception {
    Exception::invalid_parameter(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patterns_of_a_request_share_one_limit() {
        let terms = |pattern: &str| vec![format!("task:group !~ '{pattern}'"); 40].join(" and ");
        assert!(filter(Some(&terms("service:(web|api)-.*"))).is_ok());
        let refusal = filter(Some(&terms("(.*){300}x"))).err();
        assert!(refusal.is_some_and(|it| it.message().contains("128 KiB")));
    }
}
