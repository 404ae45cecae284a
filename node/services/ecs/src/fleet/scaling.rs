//! The rows of managed scaling, and DescribeManagedScaling.

use quorate_aws::exception::Exception;
use quorate_core::ids::{ClusterName, InstanceId, ProviderName};
use quorate_core::state::{CapacityProvider, Instance, InstanceStatus, ProviderStatus};
use quorate_core::{Millis, State};
use quorate_responses::admin;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Record, Resource};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A machine that managed scaling created. The row's id is `PROVIDER/TOKEN-ID`.
#[derive(Serialize, Deserialize)]
pub struct Machine {
    pub provider: ProviderName,
    pub cluster: ClusterName,
    pub group: String,
    pub token: String,
    pub instance: Option<InstanceId>,
    pub status: Status,
    pub created_at: Millis,
    /// When the status last changed.
    pub since: Millis,
    /// The number of consecutive failed calls.
    pub failures: u32,
    pub error: String,
    pub retry_at: Millis,
}

impl Resource for Machine {
    const KIND: &'static str = "quorate:scaled-machine";
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Status {
    Creating,
    Joining,
    Running,
    Draining,
    Destroying,
}

impl Machine {
    pub fn name(&self) -> String {
        format!("quorate-{}", self.token)
    }

    pub fn instance<'a>(&self, state: &'a State) -> Option<&'a Instance> {
        state
            .instance(&self.instance?)
            .filter(|one| one.status != InstanceStatus::Inactive)
    }

    pub fn enter(&mut self, status: Status, now: Millis) {
        (self.status, self.since, self.failures, self.retry_at) = (status, now, 0, now);
        self.error.clear();
    }
}

/// The scaling state of a provider. The row's id is the provider's name. The row's version serializes all scaling decisions for
/// the provider.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Scaling {
    pub desired: usize,
    pub surplus_since: Option<Millis>,
    /// The number of consecutive machines that never joined.
    pub failures: u32,
    /// No machine is created before this: a warm-up, or the backoff after a failure.
    pub paused_until: Option<Millis>,
    /// Why waiting tasks get no machine.
    pub problem: String,
}

impl Resource for Scaling {
    const KIND: &'static str = "quorate:scaling";
}

pub fn settings(provider: &CapacityProvider) -> Value {
    provider
        .document
        .object()
        .remove("autoScalingGroupProvider")
        .unwrap_or_default()
}

pub fn is_enabled(provider: &CapacityProvider) -> bool {
    provider.status == ProviderStatus::Active
        && settings(provider)["managedScaling"]["status"] == "ENABLED"
}

pub fn machines_of(state: &State, provider: &CapacityProvider) -> Vec<Record<Machine>> {
    Record::list(state, &format!("{}/", provider.name)).collect()
}

/// Why a provider's waiting tasks get no machine.
pub(crate) fn problem(state: &State, provider: &CapacityProvider) -> Option<String> {
    let scaling =
        Record::<Scaling>::get(state, provider.name.as_str()).filter(|_| is_enabled(provider))?;
    Some(scaling.data.problem).filter(|text| !text.is_empty())
}

/// DescribeManagedScaling: the providers that scale or still have machines.
pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::ManagedScaling, Exception> {
    let machine = |record: &Record<Machine>| {
        let one = &record.data;
        admin::ScaledMachine {
            name: one.name(),
            status: quorate_services_base::json::name(one.status),
            since: one.since.as_epoch_seconds(),
            instance_id: one.instance.map(|id| id.to_string()),
            error: one.error.clone(),
        }
    };
    let providers = cx.state.providers().filter_map(|provider| {
        let machines = machines_of(cx.state, provider);
        (is_enabled(provider) || !machines.is_empty()).then(|| admin::ScalingProvider {
            name: provider.name.to_string(),
            group: provider.spec.group.clone(),
            desired_count: Record::<Scaling>::get(cx.state, provider.name.as_str())
                .map(|one| one.data.desired),
            problem: problem(cx.state, provider),
            machines: machines.iter().map(machine).collect(),
        })
    });
    Ok(admin::ManagedScaling {
        capacity_providers: providers.collect(),
    })
}
