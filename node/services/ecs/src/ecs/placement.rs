//! Parses the placement members of requests: constraints, strategies, and expressions of the cluster query language.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_core::documents::{DefinitionSpec, ServiceConstraint, ServiceStrategy};
use quorate_core::placement::{
    CONSTRAINTS_MAX, Constraint, Expression, RuleError, Rules, STRATEGIES_MAX, Strategy,
};
use serde::Deserialize;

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
        Rules::new(
            definition,
            constraints.map_err(refusal)?,
            strategies.map_err(refusal)?,
        )
        .map_err(refusal)
    }
}

/// A filter in the cluster query language; none if it is empty.
pub(crate) fn filter(text: Option<&str>) -> Result<Option<Expression>, Exception> {
    let text = text.filter(|text| !text.trim().is_empty());
    let parsed = text.map(Expression::parse).transpose();
    parsed.map_err(|error| refusal(error.into()))
}

fn refusal(error: RuleError) -> Exception {
    Exception::invalid_parameter(error.to_string())
}
