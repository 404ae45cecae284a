//! The deployment strategies BLUE_GREEN, CANARY and LINEAR, as plans for a traffic shift.

use quorate_aws::exception::Exception;
use quorate_core::balancing::{ShiftPlan, WHOLE};
use serde_json::{Map, Value};

use super::spec::number;

/// ECS's default for the strategies that shift traffic.
pub(crate) const BAKE_MINUTES: i64 = 15;
const MINUTES_MAX: i64 = 1440;

/// The plan of a service's document; `None` for ROLLING.
pub(super) fn plan(of_service: &Map<String, Value>) -> Result<Option<ShiftPlan>, Exception> {
    let given = of_service
        .get("deploymentConfiguration")
        .unwrap_or(&Value::Null);
    let minutes = |of: &Value, member: &str, default| {
        Ok::<_, Exception>(
            number(member, of[member].as_i64().unwrap_or(default), MINUTES_MAX)? * 60_000,
        )
    };
    let (canary, linear) = (&given["canaryConfiguration"], &given["linearConfiguration"]);
    let (mut shares, step_bake_ms) = match given["strategy"].as_str() {
        Some("BLUE_GREEN") => (Vec::new(), 0),
        Some("CANARY") => (
            vec![share(canary, "canaryPercent", 5.0, 0.1)?],
            minutes(canary, "canaryBakeTimeInMinutes", 10)?,
        ),
        Some("LINEAR") => {
            let step = share(linear, "stepPercent", 10.0, 3.0)?;
            (
                (step..WHOLE).step_by(step.into()).collect(),
                minutes(linear, "stepBakeTimeInMinutes", 6)?,
            )
        }
        _ => return Ok(None),
    };
    shares.retain(|share| *share < WHOLE);
    shares.push(WHOLE);
    Ok(Some(ShiftPlan {
        shares,
        step_bake_ms,
        bake_ms: minutes(given, "bakeTimeInMinutes", BAKE_MINUTES)?,
    }))
}

/// A percentage, in thousandths.
fn share(of: &Value, member: &str, default: f64, min: f64) -> Result<u16, Exception> {
    let percent = of[member].as_f64().unwrap_or(default);
    if !(min..=100.0).contains(&percent) {
        return Err(Exception::invalid_parameter(format!(
            "{member} must be between {min} and 100."
        )));
    }
    Ok((percent * 10.0).round() as u16)
}
