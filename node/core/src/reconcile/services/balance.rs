//! Rebalancing: once a REPLICA service is steady, its tasks are moved, one after the other, to where placement would put them now.
//!
//! For each candidate task, it asks placement where a new task would go if the candidate were removed from its group. Only the
//! spread counts, level by level (for example zone, then instance) in the order of the service's strategies. A task moves if, at
//! the first level that changes, the destination has at least two tasks fewer. Each move thus lowers the sum of squares of that
//! level's counts and leaves earlier levels unchanged, so rebalancing cannot cycle and always terminates.
//!
//! A move starts a new task, and stops the old task once the new task is healthy. A service has at most one move in progress,
//! which the state records.

use super::plan::Plan;
use super::spread::Spread;
use super::view::{Member, ServiceView};
use super::{launch, messages, throttle};
use crate::command::Transition;
use crate::mint::IdGenerator;
use crate::state::{Deployment, Instance, MOVES_WINDOW_MS, Moving, RebalanceNeed, Topic};
use crate::time::Millis;

/// Advances the move in progress. Returns how many of the `surplus` tasks the caller must still stop.
pub(super) fn advance_move(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    surplus: u64,
    healthy: &mut u64,
) -> u64 {
    let Some(moving) = service_view.service.balance.moving else {
        return surplus;
    };
    let staying = |id| service_view.staying().find(move |one| one.task.id == id);
    // The move ends if the new task failed, is needed to replace another task, or is not the only surplus task.
    let Some(to) = staying(moving.to).filter(|_| surplus == 1) else {
        plan.turns.push(Transition::EndMove);
        return surplus;
    };
    if !to.is_healthy {
        return 0;
    }
    let from = staying(moving.from).filter(|one| !one.is_protected);
    if from.is_some_and(|from| from.is_healthy)
        && *healthy <= service_view.service.spec.healthy_min()
    {
        return 0;
    }
    plan.turns.push(Transition::EndMove);
    // If the old task can no longer be stopped, stop the new task instead.
    let Some(leaving) = from.or(Some(to).filter(|to| !to.is_protected)) else {
        return surplus;
    };
    *healthy -= u64::from(leaving.is_healthy);
    plan.stop_for(leaving, messages::moved(service_view));
    0
}

/// What can be done for the spread of a steady service.
enum Next {
    /// Begin this move.
    Move(Moving),
    /// A move would help, but may not begin before this time.
    Wait(Millis),
    /// No move helps. The value says what kind of new instance would help.
    Rest(RebalanceNeed),
}

/// Begins a move if the service is steady, a move would improve its spread, and the budget allows it.
pub(super) fn begin(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    if !plan.is_steady {
        return;
    }
    if service_view.service.balance.moving.is_some() {
        // The current move ends in this step. The next move needs a step of its own.
        plan.has_more = true;
        return;
    }
    let is_going_on = service_view.service.is_rebalancing();
    match next(service_view, plan, mint) {
        Next::Move(moving) => {
            plan.turns.push(Transition::Move(moving));
            plan.emit_about(
                service_view,
                Topic::Rebalancing,
                messages::rebalancing(service_view),
            );
        }
        Next::Wait(at) => {
            plan.look_at(Some(at));
            if is_going_on {
                plan.emit_about(
                    service_view,
                    Topic::Rebalancing,
                    messages::rebalancing(service_view),
                );
            }
        }
        Next::Rest(crowd) => {
            plan.crowd = crowd;
            if crowd != RebalanceNeed::None {
                plan.look_at(protected_until(service_view));
            }
            if is_going_on {
                if service_view.service.spec.rebalances {
                    plan.emit(messages::rebalanced(service_view));
                }
                plan.emit_about(
                    service_view,
                    Topic::SteadyState,
                    messages::steady(service_view),
                );
            }
        }
    }
}

fn next(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) -> Next {
    let Some(deployment) = service_view.starter().filter(|_| is_wanted(service_view)) else {
        return Next::Rest(RebalanceNeed::None);
    };
    let spread = Spread::of(service_view);
    let better = |from: &Member<'_>, to: &Instance| spread.is_better(service_view, from, to);
    let candidates = spread.candidates(service_view);
    let Some((member, placed)) =
        launch::place_better(service_view, plan, deployment, candidates, better)
    else {
        return Next::Rest(spread.crowd(service_view));
    };
    if let Some(at) = may_begin_at(service_view, deployment).filter(|at| *at > service_view.now) {
        return Next::Wait(at);
    }
    let from = member.task.id;
    match launch::start_at(service_view, plan, deployment, (member, &placed), mint) {
        Some(to) => Next::Move(Moving { from, to }),
        None => Next::Rest(RebalanceNeed::None),
    }
}

/// When the earliest task protection expires, which makes another task movable.
fn protected_until(service_view: &ServiceView<'_>) -> Option<Millis> {
    let protected = service_view.members.iter().filter(|one| one.is_protected);
    protected.filter_map(|one| one.task.protected_until).min()
}

fn is_wanted(service_view: &ServiceView<'_>) -> bool {
    let spec = &service_view.service.spec;
    let has_room = spec.running_max() > service_view.members.len() as u64;
    // A move would begin such work again.
    let state = service_view.state;
    let mut tasks = service_view.members.iter().map(|it| it.task);
    let is_movable =
        !tasks.any(|it| state.may_complete(&it.definition) || state.is_irreplaceable(it));
    is_movable
        && spec.rebalances
        && spec.can_rebalance()
        && has_room
        && service_view.policy.moves_per_minute > 0
}

/// When the next move may begin, given the budget of moves per minute and the backoff after failures. A move is not urgent
/// because no task is missing, so each failure counts as a full backoff round.
fn may_begin_at(service_view: &ServiceView<'_>, deployment: &Deployment) -> Option<Millis> {
    let budget = usize::try_from(service_view.policy.moves_per_minute).unwrap_or(usize::MAX);
    let in_the_way = service_view.state.moves().nth(budget.saturating_sub(1));
    let freed_at = in_the_way.map(|at| at.plus_ms(MOVES_WINDOW_MS));
    freed_at.max(throttle::may_start_at(service_view.state, deployment, 1))
}
