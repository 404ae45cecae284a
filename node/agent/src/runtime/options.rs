//! What the agent derives for a whole task from the options of its containers.
#![expect(
    missing_docs,
    reason = "the members are those of ECS's ContainerDefinition and Volume"
)]

use std::collections::BTreeMap;

pub use quorate_resources::task_definition::{
    Condition, ContainerOptions, Dependency, Device, DockerVolume, EfsVolume,
    FirelensConfiguration, HostEntry, LinuxParameters, LogConfiguration, RestartPolicy,
    STICKY_LABEL, SystemControl, TaskOptions, Ulimit, Volume,
};
use serde::{Deserialize, Serialize};

use super::Exit;

/// Declares structs whose members are optional and camelCase in JSON.
macro_rules! ecs_structs {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
            #[serde(rename_all = "camelCase", default)]
            pub struct $name { $(pub $field: $type,)* }
        )*
    };
}

ecs_structs! {
    /// What the containers of a task share.
    TaskSetup {
        options: TaskOptions,
        cpu_units: u64,
        memory_mib: u64,
        container_count: usize,
        container_cpu_units: u64,
        container_memory_mib: u64,
        existing_volumes: Vec<String>,
        volume_generations: BTreeMap<String, u64>,
        volume_epochs: BTreeMap<String, u64>,
        shared_network: SharedNetwork,
        firelens: Option<Firelens>,
        is_ordered: bool,
        uses_swap: bool,
        address: Option<std::net::Ipv4Addr>,
        is_address_exclusive: bool,
    }
    /// The network settings of all containers of an `awsvpc` task, merged.
    SharedNetwork {
        own_names: Vec<String>,
        docker_dns: bool,
        hostname: String,
        dns_servers: Vec<String>,
        dns_search_domains: Vec<String>,
        extra_hosts: Vec<HostEntry>,
        system_controls: Vec<SystemControl>,
    }
    /// A task's log router, and the log configuration of each container that sends to it.
    Firelens { router: String, configuration: FirelensConfiguration, outputs: BTreeMap<String, LogConfiguration>, }
}

/// ECS: seconds that a container must have run before it is restarted.
const RESTART_ATTEMPT_PERIOD_S: i64 = 300;

impl Exit {
    /// Whether `policy` starts a container again that ended like this.
    pub(crate) fn is_restarted_by(&self, policy: &RestartPolicy) -> bool {
        let period_ms = policy
            .restart_attempt_period
            .unwrap_or(RESTART_ATTEMPT_PERIOD_S)
            .saturating_mul(1000);
        let ran_long_enough = self
            .started_ms
            .is_some_and(|started| self.at_ms - started >= period_ms);
        ran_long_enough
            && !self.is_eviction()
            && self
                .code
                .is_some_and(|code| !policy.ignored_exit_codes.contains(&code))
    }
}
