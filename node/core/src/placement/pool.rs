//! The instances of a capacity provider. Membership follows only from an instance's own attributes, so it never depends on another instance.

use std::fmt;

use crate::ids::ProviderName;
use crate::state::{Instance, State};

/// The attribute that assigns an instance to a capacity provider.
pub const PROVIDER: &str = "quorate.capacity-provider";
/// The attribute that names an instance's Auto Scaling group. It is used only if [`PROVIDER`] is not set.
pub const GROUP: &str = "quorate.auto-scaling-group";

/// The instances of a capacity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    provider: ProviderName,
    group: Option<String>,
}

impl Pool {
    /// The pool of a provider, if the provider exists.
    #[must_use]
    pub fn of(state: &State, provider: &ProviderName) -> Option<Self> {
        let made = state.provider(provider);
        state.has_provider(provider).then(|| Self {
            provider: provider.clone(),
            group: made.and_then(|one| one.spec.group.clone()),
        })
    }

    /// The pool for launch type FARGATE.
    #[must_use]
    pub fn fargate() -> Self {
        Self {
            provider: ProviderName::fargate(),
            group: None,
        }
    }

    /// The pool that a task is restricted to by its provider, or else by its launch type. `None` means any instance.
    #[must_use]
    pub fn binding(
        state: &State,
        launch_type: &str,
        provider: Option<&ProviderName>,
    ) -> Option<Self> {
        match provider {
            Some(provider) => Self::of(state, provider),
            None => (launch_type == ProviderName::FARGATE).then(Self::fargate),
        }
    }

    /// Whether its provider is FARGATE or FARGATE_SPOT.
    pub(super) fn is_fargate(&self) -> bool {
        self.provider.is_reserved()
    }

    /// Whether the instance is in the pool. Fargate pools also include instances that are assigned to no provider.
    #[must_use]
    pub fn has(&self, instance: &Instance) -> bool {
        self.is_marked(instance) || self.provider.is_reserved() && is_free(instance)
    }

    /// Whether the instance's attributes explicitly assign it to this pool.
    #[must_use]
    pub fn is_marked(&self, instance: &Instance) -> bool {
        match (mark(instance, PROVIDER), mark(instance, GROUP)) {
            (Some(provider), _) => provider == self.provider.as_str(),
            (None, group) => group.is_some() && group == self.group.as_deref(),
        }
    }
}

fn mark<'a>(instance: &'a Instance, name: &str) -> Option<&'a str> {
    instance.attribute(name).filter(|value| !value.is_empty())
}

fn is_free(instance: &Instance) -> bool {
    mark(instance, PROVIDER).is_none() && mark(instance, GROUP).is_none()
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.provider, f)
    }
}
