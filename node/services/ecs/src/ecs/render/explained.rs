//! Renders why each instance can or cannot take a task, for DescribePlacement and DescribePlan. The reason codes are the same as
//! in RunTask.

use quorate_core::ids::ClusterName;
use quorate_core::placement::{Advantage, Refused, Row, Rules, Score, Strategy, Winner};
use quorate_core::{ArnScope, Explained};
use quorate_operations::admin;

use crate::ecs::refusals;

const AVOIDED: &str = "The instance is chosen last, because it is impaired, or a task of this revision failed to start there.";

/// The rules in words.
pub fn rules(rules: &Rules) -> admin::PlacementRules {
    let constraints: Vec<String> = rules.constraints.iter().map(ToString::to_string).collect();
    let strategies: Vec<String> = rules.strategies.iter().map(ToString::to_string).collect();
    admin::PlacementRules {
        constraints,
        strategies,
    }
}

/// One row for each instance. Eligible instances come first, starting with the best.
pub fn rows(arn_scope: &ArnScope, cluster: &ClusterName, why: &Explained) -> Vec<admin::Candidate> {
    let rows = why.why.rows.iter();
    rows.map(|one| row(arn_scope, cluster, &why.rules, one))
        .collect()
}

fn row(arn_scope: &ArnScope, cluster: &ClusterName, rules: &Rules, row: &Row) -> admin::Candidate {
    match &row.verdict {
        Ok(score) => admin::Candidate {
            container_instance_arn: arn_scope.instance(cluster, row.instance),
            fits: true,
            score: Some(of_score(rules, score)),
            reason: String::new(),
            detail: score.is_avoided.then(|| AVOIDED.to_owned()),
        },
        Err(why) => refused(
            arn_scope,
            cluster,
            &Refused {
                instance: row.instance,
                why: why.clone(),
            },
        ),
    }
}

/// The row of an instance that cannot take the task.
pub fn refused(arn_scope: &ArnScope, cluster: &ClusterName, refused: &Refused) -> admin::Candidate {
    let failure = refusals::failure(refused, cluster, arn_scope);
    admin::Candidate {
        container_instance_arn: failure.arn,
        fits: false,
        score: None,
        reason: failure.reason.to_string(),
        detail: failure.detail,
    }
}

/// Renders a score's criteria in the order in which they are compared.
fn of_score(rules: &Rules, score: &Score) -> admin::Score {
    let of = |(strategy, value): (&Strategy, &u64)| admin::StrategyScore {
        strategy: strategy.to_string(),
        value: *value,
    };
    admin::Score {
        strategies: rules
            .strategies
            .iter()
            .zip(&score.by_strategy)
            .map(of)
            .collect(),
        group_tasks: score.same_group.into(),
        memory_left: score.memory_mib_free_after.0,
        cpu_left: score.cpu_units_free_after.0,
    }
}

/// The chosen instance, the runner-up and the deciding criterion, if any instance can take the task.
pub fn choice(
    arn_scope: &ArnScope,
    cluster: &ClusterName,
    why: &Explained,
) -> Option<admin::Choice> {
    let winner = why.why.winner.as_ref()?;
    Some(admin::Choice {
        container_instance_arn: arn_scope.instance(cluster, winner.instance),
        by: by(winner).to_owned(),
        reason: reason(&why.rules, winner),
        over: winner.over.map(|next| arn_scope.instance(cluster, next)),
    })
}

fn by(winner: &Winner) -> &'static str {
    match winner.by {
        Advantage::Alone => "ALONE",
        Advantage::Health => "HEALTH",
        Advantage::Strategy(_) => "STRATEGY",
        Advantage::SameGroup => "GROUP_TASKS",
        Advantage::Memory => "MEMORY",
        Advantage::Cpu => "CPU",
        Advantage::Id => "ID",
    }
}

fn reason(rules: &Rules, winner: &Winner) -> String {
    match winner.by {
        Advantage::Alone => "no other instance can take the task".to_owned(),
        Advantage::Health => "healthier".to_owned(),
        Advantage::Strategy(place) => match rules.strategies.get(place) {
            Some(strategy) => format!("better by {strategy}"),
            None => "better by a strategy".to_owned(),
        },
        Advantage::SameGroup => "fewer tasks of its group".to_owned(),
        Advantage::Memory => "more memory left".to_owned(),
        Advantage::Cpu => "more CPU left".to_owned(),
        Advantage::Id => "a lower id".to_owned(),
    }
}
