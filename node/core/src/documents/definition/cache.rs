//! The values that a node derives from a stored task definition on first use. They are not replicated.

use std::sync::{Arc, OnceLock};

use quorate_resources::stateful::REPLICAS_MAX;
use quorate_resources::task_definition::TaskDefinition;

use super::Features;
use crate::state::RegisteredDefinition;

/// The derived values of one task definition. All caches compare as equal, because they are not part of the state.
#[derive(Clone, Debug, Default)]
pub struct FeatureCache {
    parsed: OnceLock<Arc<TaskDefinition>>,
    features: OnceLock<Arc<Features>>,
    replicas: OnceLock<Arc<[OnceLock<Box<RegisteredDefinition>>]>>,
}

impl FeatureCache {
    pub(crate) fn get_or_parse(&self, parse: impl FnOnce() -> TaskDefinition) -> &TaskDefinition {
        self.parsed.get_or_init(|| Arc::new(parse()))
    }

    pub(crate) fn get_or_derive(&self, derive: impl FnOnce() -> Features) -> &Features {
        self.features.get_or_init(|| Arc::new(derive()))
    }

    /// The definition of one replica. Panics unless `index` is below [`REPLICAS_MAX`].
    pub(crate) fn replica(
        &self,
        index: u32,
        derive: impl FnOnce() -> RegisteredDefinition,
    ) -> &RegisteredDefinition {
        let all = self
            .replicas
            .get_or_init(|| (0..REPLICAS_MAX).map(|_| OnceLock::new()).collect());
        all[index as usize].get_or_init(|| Box::new(derive()))
    }
}

impl PartialEq for FeatureCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FeatureCache {}
