//! The rows of managed scaling, and DescribeManagedScaling.

use quorate_aws::exception::Exception;
use quorate_core::ids::{ClusterName, InstanceId, ProviderName};
use quorate_core::state::{CapacityProvider, Instance, InstanceStatus, ProviderStatus};
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::de::IgnoredAny;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::auto_scaling::Group;

/// A machine that managed scaling created. The row's id is `PROVIDER/TOKEN-ID`, or `@/TOKEN-ID` for an Auto Scaling group's machine.
#[derive(Serialize, Deserialize)]
pub struct ScaledMachine {
    /// `None` if the machine was created for an Auto Scaling group.
    pub provider: Option<ProviderName>,
    pub cluster: ClusterName,
    pub group: String,
    pub token: String,
    pub instance: Option<InstanceId>,
    pub status: MachineStatus,
    pub created_at: Millis,
    /// When the status last changed.
    pub since: Millis,
    /// The number of consecutive failed calls.
    pub failures: u32,
    pub error: String,
    pub retry_at: Millis,
}

impl Resource for ScaledMachine {
    const KIND: &'static str = "quorate:scaled-machine";
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MachineStatus {
    Creating,
    Joining,
    Running,
    Draining,
    Destroying,
}

impl ScaledMachine {
    pub fn name(&self) -> String {
        format!("quorate-{}", self.token)
    }

    pub fn instance<'a>(&self, state: &'a State) -> Option<&'a Instance> {
        state
            .instance(&self.instance?)
            .filter(|one| one.status != InstanceStatus::Inactive)
    }

    pub fn enter(&mut self, status: MachineStatus, now: Millis) {
        (self.status, self.since, self.failures, self.retry_at) = (status, now, 0, now);
        self.error.clear();
    }
}

/// The scaling state of a provider. The row's id is the provider's name, or `@NAME` for an Auto Scaling group. The row's
/// version serializes all scaling decisions for the provider or the group.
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
    /// Whether the setting `scaling-groups` has an entry for the Auto Scaling group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_configured: bool,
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

pub fn machines_of(state: &State, provider: &CapacityProvider) -> Vec<Record<ScaledMachine>> {
    Record::list(state, &format!("{}/", provider.name)).collect()
}

/// The machines of the scaling group `group`, whether they were created for a provider or for an Auto Scaling group.
pub fn machines_in(state: &State, group: &str) -> Vec<Record<ScaledMachine>> {
    Record::<ScaledMachine>::list(state, "")
        .filter(|it| it.data.group == group)
        .collect()
}

/// Deletes the scaling state of an Auto Scaling group.
pub fn forget_group(state: &State, group: &str, changes: &mut Changes) {
    Record::<Scaling>::get(state, &format!("@{group}")).inspect(|it| changes.delete(it));
}

/// Something that managed scaling sizes: an Auto Scaling group, or a capacity provider without such a group.
pub struct Scaled<'a> {
    /// The name of the scaling group.
    pub name: String,
    pub group: Option<Record<Group>>,
    pub provider: Option<&'a CapacityProvider>,
}

impl<'a> Scaled<'a> {
    pub fn all(state: &'a State) -> Vec<Self> {
        let providers = state
            .providers()
            .filter_map(|it| Self::of_provider(state, it))
            .filter(|it| it.group.is_none());
        let groups = Record::<Group>::list(state, "").map(|group| Self {
            name: group.key.id.clone(),
            provider: state.providers().find(|it| {
                it.status == ProviderStatus::Active && it.spec.group.as_deref() == Some(group.id())
            }),
            group: Some(group),
        });
        providers.chain(groups).collect()
    }

    fn of_provider(state: &State, provider: &'a CapacityProvider) -> Option<Self> {
        let name = provider.spec.group.clone()?;
        Some(Self {
            group: Record::get(state, &name),
            name,
            provider: Some(provider),
        })
    }

    /// Whether a capacity provider's managed scaling decides the size.
    pub fn follows_tasks(&self) -> bool {
        self.provider.is_some_and(is_enabled)
    }

    pub fn machines(&self, state: &State) -> Vec<Record<ScaledMachine>> {
        match self.provider.filter(|_| self.group.is_none()) {
            Some(provider) => machines_of(state, provider),
            None => machines_in(state, &self.name),
        }
    }

    /// The stored scaling state, or a new record.
    pub fn scaling(&self, state: &State) -> Record<Scaling> {
        let id = match self.provider.filter(|_| self.group.is_none()) {
            Some(provider) => provider.name.to_string(),
            None => format!("@{}", self.name),
        };
        Record::get(state, &id).unwrap_or_else(|| Record::new(&id, Scaling::default()))
    }

    /// The cluster that has the capacity provider.
    pub fn attached(&self, state: &State) -> Option<ClusterName> {
        let provider = &self.provider?.name;
        Some(
            state
                .clusters()
                .find(|it| it.capacity.providers.contains(provider))?
                .name
                .clone(),
        )
    }

    /// The cluster that the machines of an Auto Scaling group join. A change of the user data moves no group that has machines.
    pub fn cluster_of_group(&self, state: &State) -> Option<ClusterName> {
        let group = &self.group.as_ref()?.data;
        let of_machines = || {
            machines_in(state, &self.name)
                .into_iter()
                .max_by_key(|it| it.data.created_at)
                .map(|it| it.data.cluster)
        };
        Some(
            self.attached(state)
                .or_else(of_machines)
                .or_else(|| group.named_cluster(state))
                .unwrap_or_else(ClusterName::default_cluster),
        )
    }

    fn problem(&self, state: &State) -> Option<String> {
        Some(self.scaling(state).data.problem)
            .filter(|text| !text.is_empty() && (self.follows_tasks() || self.group.is_some()))
    }
}

/// Why a provider's waiting tasks get no machine.
pub(crate) fn problem(state: &State, provider: &CapacityProvider) -> Option<String> {
    Scaled::of_provider(state, provider)?.problem(state)
}

/// DescribeManagedScaling: the providers that scale or still have machines.
pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::ManagedScaling, Exception> {
    let machine = |record: &Record<ScaledMachine>| {
        let one = &record.data;
        admin::ScaledMachine {
            name: one.name(),
            status: quorate_services_base::json::name(one.status),
            since: one.since.as_epoch_seconds(),
            instance_id: one.instance.map(|id| id.to_string()),
            error: one.error.clone(),
        }
    };
    let providers = Scaled::all(cx.state).into_iter().filter_map(|scaled| {
        let (machines, scaling) = (scaled.machines(cx.state), scaled.scaling(cx.state));
        (scaled.follows_tasks() || scaling.data.is_configured || !machines.is_empty()).then(|| {
            admin::ScalingProvider {
                name: scaled
                    .provider
                    .map_or_else(|| scaled.name.clone(), |it| it.name.to_string()),
                desired_count: cx
                    .state
                    .table()
                    .get(&scaling.key)
                    .map(|_| scaling.data.desired),
                problem: scaled.problem(cx.state),
                group: Some(scaled.name),
                machines: machines.iter().map(machine).collect(),
            }
        })
    });
    Ok(admin::ManagedScaling {
        capacity_providers: providers.collect(),
    })
}
