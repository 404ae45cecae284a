//! Blue/green, canary and linear deployments, as a fixed list of steps and a position in it.

use serde::{Deserialize, Serialize};

use crate::documents::Stage;
use crate::ids::DeploymentId;
use crate::state::{Deployment, Rollout, Service};
use crate::time::Millis;

/// All traffic, in thousandths.
pub const WHOLE: u16 = 1000;
/// How long proxies get to apply new weights before the next hook runs.
const PROPAGATION_MS: u64 = 1000;

/// The rules whose weights a deployment changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The target group that receives the rest of the traffic.
    pub other_group: String,
    /// The ARN of the production rule or listener.
    pub production: String,
    /// The ARN of the test rule or listener.
    pub test: Option<String>,
}

/// A strategy's parameters. They are fixed when the deployment begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShiftPlan {
    /// The new revision's share after each shift, in thousandths. The last is [`WHOLE`].
    pub shares: Vec<u16>,
    /// The wait between two shifts.
    pub step_bake_ms: u64,
    /// The wait after the last shift, during which a rollback still takes a single step.
    pub bake_ms: u64,
}

/// One step of a traffic shift.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShiftStep {
    /// The new tasks start.
    ScaleUp,
    /// The hooks of this stage run.
    Hooks(Stage),
    /// Test traffic moves.
    ShiftTest,
    /// Production traffic moves to this share.
    Shift(u16),
    /// A wait between two shifts.
    StepBake,
    /// The wait after the last shift.
    Bake,
}

impl ShiftStep {
    /// ECS's `lifecycleStage`.
    #[must_use]
    pub const fn stage(self) -> &'static str {
        match self {
            Self::ScaleUp => "SCALE_UP",
            Self::Hooks(stage) => stage.shown(),
            Self::ShiftTest => Stage::TestTrafficShift.as_str(),
            Self::Shift(_) | Self::StepBake => Stage::ProductionTrafficShift.as_str(),
            Self::Bake => "BAKE_TIME",
        }
    }
}

impl ShiftPlan {
    /// The step at a position; `None` after the last. Positions are stored, so the list must never change for a given plan.
    #[must_use]
    pub fn step(&self, position: u16) -> Option<ShiftStep> {
        use ShiftStep::{Bake, Hooks, ScaleUp, Shift, ShiftTest, StepBake};
        let test = [
            ScaleUp,
            Hooks(Stage::PostScaleUp),
            ShiftTest,
            Hooks(Stage::TestTrafficShift),
            Hooks(Stage::PostTestTrafficShift),
        ];
        let production = self.shares.iter().flat_map(|share| {
            let after = if *share < WHOLE {
                StepBake
            } else {
                Hooks(Stage::PostProductionTrafficShift)
            };
            [
                Hooks(Stage::PreProductionTrafficShift),
                Shift(*share),
                Hooks(Stage::ProductionTrafficShift),
                after,
            ]
        });
        test.into_iter()
            .chain(production)
            .chain([Bake])
            .nth(position.into())
    }

    /// How long a step lasts at least.
    #[must_use]
    pub fn duration_ms(&self, step: ShiftStep) -> u64 {
        match step {
            ShiftStep::ScaleUp | ShiftStep::Hooks(_) => 0,
            ShiftStep::ShiftTest | ShiftStep::Shift(_) => PROPAGATION_MS,
            ShiftStep::StepBake => self.step_bake_ms,
            ShiftStep::Bake => self.bake_ms,
        }
    }
}

/// How far a deployment has shifted traffic. It is removed after the last step, and stays on a deployment that was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// The deployment that has the rest of the traffic.
    pub blue: DeploymentId,
    /// See [`ShiftPlan::step`].
    pub position: u16,
    /// When it reached that step.
    pub since: Millis,
    /// Its share of production traffic, in thousandths.
    pub production: u16,
    /// Whether it has the test traffic.
    pub has_test: bool,
}

impl Deployment {
    /// Tells apart the pauses of a stage that recurs with every shift.
    #[must_use]
    pub fn round_of(&self, stage: Stage) -> u16 {
        let recurs = matches!(
            stage,
            Stage::PreProductionTrafficShift | Stage::ProductionTrafficShift
        );
        self.traffic
            .filter(|_| recurs)
            .map_or(0, |traffic| traffic.position)
    }
}

impl Service {
    /// The deployment that traffic is being shifted to.
    #[must_use]
    pub fn green(&self) -> Option<(&Deployment, Traffic)> {
        let primary = self
            .deployments
            .first()
            .filter(|one| one.rollout == Rollout::InProgress)?;
        Some((primary, primary.traffic?))
    }

    /// Whether the deployment was rolled back or replaced during its traffic shift. It gets no traffic.
    #[must_use]
    pub fn is_abandoned(&self, one: &Deployment) -> bool {
        one.traffic.is_some() && self.green().is_none_or(|(green, _)| green.id != one.id)
    }
}
