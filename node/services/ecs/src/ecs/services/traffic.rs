//! The deployment strategies BLUE_GREEN, CANARY and LINEAR, as plans for a traffic shift.

use quorate_aws::exception::Exception;
use quorate_core::balancing::{ShiftPlan, WHOLE};
use quorate_services_base::json::member;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::spec::number;

/// ECS's default for the strategies that shift traffic.
pub(crate) const BAKE_MINUTES: i64 = 15;
const MINUTES_MAX: i64 = 1440;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    strategy: String,
    bake_time_in_minutes: Option<i64>,
    canary_configuration: Canary,
    linear_configuration: Linear,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Canary {
    canary_percent: Option<f64>,
    canary_bake_time_in_minutes: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Linear {
    step_percent: Option<f64>,
    step_bake_time_in_minutes: Option<i64>,
}

/// The plan of a service's document; `None` for ROLLING.
pub(super) fn plan(of_service: &Map<String, Value>) -> Result<Option<ShiftPlan>, Exception> {
    let given: Configuration = member(of_service, "deploymentConfiguration")?;
    let (mut shares, step_bake_ms) = match given.strategy.as_str() {
        "BLUE_GREEN" => (Vec::new(), 0),
        "CANARY" => {
            let canary = &given.canary_configuration;
            let first = share("canaryPercent", canary.canary_percent.unwrap_or(5.0), 0.1)?;
            let minutes = canary.canary_bake_time_in_minutes.unwrap_or(10);
            (vec![first], millis("canaryBakeTimeInMinutes", minutes)?)
        }
        "LINEAR" => {
            let linear = &given.linear_configuration;
            let step = share("stepPercent", linear.step_percent.unwrap_or(10.0), 3.0)?;
            let minutes = linear.step_bake_time_in_minutes.unwrap_or(6);
            let shares = (step..WHOLE).step_by(step.into()).collect();
            (shares, millis("stepBakeTimeInMinutes", minutes)?)
        }
        _ => return Ok(None),
    };
    shares.retain(|share| *share < WHOLE);
    shares.push(WHOLE);
    Ok(Some(ShiftPlan {
        shares,
        step_bake_ms,
        bake_ms: millis(
            "bakeTimeInMinutes",
            given.bake_time_in_minutes.unwrap_or(BAKE_MINUTES),
        )?,
    }))
}

/// A percentage, in thousandths.
fn share(member: &str, percent: f64, min: f64) -> Result<u16, Exception> {
    if !(min..=100.0).contains(&percent) {
        return Err(Exception::invalid_parameter(format!(
            "{member} must be between {min} and 100."
        )));
    }
    Ok((percent * 10.0).round() as u16)
}

fn millis(member: &str, minutes: i64) -> Result<u64, Exception> {
    Ok(number(member, minutes, MINUTES_MAX)? * 60_000)
}
