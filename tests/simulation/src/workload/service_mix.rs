//! The workload parameters for services: how many services exist, how they are configured, and the frequency of each operation.

use rand::RngExt;
use rand::rngs::SmallRng;
use serde::{Deserialize, Serialize};

use super::mix::pick;

/// The kinds of request that concern services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceKind {
    /// `RegisterTaskDefinition` for a long-running container, usually with a health check.
    Register,
    /// CreateService.
    Create,
    /// `UpdateService`, which scales, deploys, forces a deployment or changes the deployment configuration.
    Update,
    /// DeleteService.
    Delete,
    /// DescribeServices.
    Describe,
    /// ListServices.
    List,
    /// `ListTasks` for a service, so that a later `StopTask` may pick a service task.
    ListTasks,
    /// `UpdateContainerInstancesState`, to DRAINING or to ACTIVE.
    SetState,
    /// PutAttributes.
    PutAttributes,
    /// DeleteAttributes.
    DeleteAttributes,
    /// ListAttributes.
    ListAttributes,
    /// ListServiceDeployments.
    ListDeployments,
    /// DescribeServiceDeployments.
    DescribeDeployments,
    /// DescribeServiceRevisions.
    DescribeRevisions,
    /// StopServiceDeployment.
    StopDeployment,
    /// ContinueServiceDeployment.
    ContinueDeployment,
    /// UpdateTaskProtection.
    Protect,
    /// GetTaskProtection.
    GetProtection,
}

impl ServiceKind {
    /// Every kind with its default weight.
    pub(super) const ALL: [(Self, u32); 18] = [
        (Self::Register, 12),
        (Self::Create, 12),
        (Self::Update, 30),
        (Self::Delete, 1),
        (Self::Describe, 12),
        (Self::List, 3),
        (Self::ListTasks, 14),
        (Self::SetState, 8),
        (Self::PutAttributes, 5),
        (Self::DeleteAttributes, 2),
        (Self::ListAttributes, 2),
        (Self::ListDeployments, 6),
        (Self::DescribeDeployments, 5),
        (Self::DescribeRevisions, 2),
        (Self::StopDeployment, 3),
        (Self::ContinueDeployment, 5),
        (Self::Protect, 4),
        (Self::GetProtection, 2),
    ];
}

/// The parameters of the service workload. Any number can be reduced by hand to simplify a plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ServiceMix {
    /// One in this many requests is about services.
    pub one_in: u32,
    /// How many service names are used in each cluster.
    pub names: u32,
    /// How many task definition families are used for services.
    pub families: u32,
    /// The maximum desired count.
    pub desired: u32,
    /// One in this many services is a DAEMON.
    pub daemon_one_in: u32,
    /// One in this many services has a placement constraint or a placement strategy.
    pub rule_one_in: u32,
    /// One in this many services has a PAUSE hook.
    pub hook_one_in: u32,
    /// The pairs of `minimumHealthyPercent` and `maximumPercent` to choose from.
    pub percents: Vec<(u32, u32)>,
    /// One in this many task definitions uses a failing image.
    #[serde(rename = "ill-one-in")]
    pub failing_one_in: u32,
    /// The images whose containers fail to start, exit or become unhealthy.
    #[serde(rename = "ill")]
    pub failing_images: Vec<String>,
    /// The relative frequency of each kind of request.
    pub weights: Vec<(ServiceKind, u32)>,
    /// Services are behind a load balancer.
    #[serde(default)]
    pub is_balanced: bool,
}

impl ServiceMix {
    /// Generates random parameters.
    #[must_use]
    pub fn draw(rng: &mut SmallRng) -> Self {
        let failing_images = [
            "sick:900",
            "sick:4000",
            "job:400:0",
            "job:3000:7",
            "crash",
            "nopull",
            "nostart",
        ];
        let percents = [
            (100, 200),
            (50, 200),
            (50, 100),
            (0, 100),
            (66, 150),
            (100, 100),
        ];
        let mut kept: Vec<(u32, u32)> = percents
            .into_iter()
            .filter(|_| rng.random_ratio(1, 2))
            .collect();
        kept.push((50, 150));
        let failing_images = failing_images.iter().filter(|_| rng.random_ratio(1, 3));
        Self {
            failing_images: failing_images.map(|image| (*image).to_owned()).collect(),
            one_in: *pick(rng, &[2, 2, 3]),
            names: rng.random_range(1..=4),
            families: rng.random_range(1..=2),
            desired: rng.random_range(2..=6),
            daemon_one_in: *pick(rng, &[2, 4, 50]),
            rule_one_in: *pick(rng, &[2, 4, 50]),
            hook_one_in: *pick(rng, &[4, 50]),
            percents: kept,
            failing_one_in: *pick(rng, &[3, 8]),
            weights: weights(rng),
            is_balanced: rng.random_ratio(1, 2),
        }
    }

    /// Picks the kind of the next request by weight.
    pub(super) fn kind(&self, rng: &mut SmallRng) -> ServiceKind {
        let total: u32 = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut left = rng.random_range(0..total.max(1));
        for (kind, weight) in &self.weights {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return *kind,
            }
        }
        ServiceKind::Describe
    }
}

/// Multiplies each default weight by 0, 1 or 2. Register, create and update are never disabled, because everything else depends on them.
fn weights(rng: &mut SmallRng) -> Vec<(ServiceKind, u32)> {
    let drawn = ServiceKind::ALL.iter().map(|(kind, weight)| {
        let times = match kind {
            ServiceKind::Register | ServiceKind::Create | ServiceKind::Update => {
                *pick(rng, &[1, 1, 2])
            }
            _ => *pick(rng, &[0, 1, 1, 2]),
        };
        (*kind, weight * times)
    });
    drawn.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn equal_seeds_draw_equal_clients_and_others_differ() {
        let text = |seed| format!("{:?}", ServiceMix::draw(&mut SmallRng::seed_from_u64(seed)));
        assert_eq!(text(5), text(5));
        let all: BTreeSet<String> = (0..20).map(text).collect();
        assert_eq!(all.len(), 20);
    }

    #[test]
    fn every_kind_is_drawn_by_its_weight() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut mix = ServiceMix::draw(&mut rng);
        mix.weights = vec![
            (ServiceKind::Create, 3),
            (ServiceKind::Delete, 0),
            (ServiceKind::List, 1),
        ];
        let drawn: Vec<ServiceKind> = (0..400).map(|_| mix.kind(&mut rng)).collect();
        let count = |kind| drawn.iter().filter(|one| **one == kind).count();
        assert_eq!(count(ServiceKind::Delete), 0);
        assert!((250..350).contains(&count(ServiceKind::Create)));
        assert!((50..150).contains(&count(ServiceKind::List)));
    }
}
