//! User-supplied documents, such as task definitions and services. Each is stored verbatim as JSON, together with a spec: the
//! fields that Quorate uses, parsed once.

pub mod capacity;
pub mod definition;
pub mod launch;
pub mod overrides;
pub mod scale;
pub mod service;
pub mod tags;

pub use quorate_resources::Document;

pub use capacity::{
    Capacity, ProviderSpec, STRATEGY_MAX, StrategyError, StrategyItem, check_strategy,
    check_weights,
};
pub use definition::{
    ContainerSpec, DefinitionError, DefinitionSpec, FeatureCache, Features, HealthCheck,
    NetworkMode, PortSpec, Protocol,
};
pub use launch::{Launch, LaunchContainer};
pub use overrides::{ContainerOverride, Overrides};
pub use scale::Scale;
pub use service::{
    Breaker, Controller, HookTask, PauseHook, Propagation, RevisionSpec, Scheduling,
    ServiceConstraint, ServiceSpec, ServiceStrategy, Stage, Threshold,
};
pub use tags::{Tag, TagError, Tags};
