//! Converts a container's specification into the body of Docker's create request. This module does no I/O.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use quorate_resources::extensions::{ARGUMENT_PREFIX, argument_reference};

use super::api::{
    ContainerCreateBody, DeviceMapping, HostConfig, HostConfigLogConfig, Mount, ResourcesUlimits,
};
use super::{container_name, gpus, health, labels, network};
use crate::runtime::options::{Device, HostEntry, LinuxParameters, SystemControl};
use crate::runtime::{ContainerKey, ContainerSpec, NetworkMode, Port};
use crate::tasks::firelens::BUFFER_LIMIT;

/// Docker's `NanoCpus` per ECS CPU unit (1/1024 of a core).
const NANO_PER_UNIT: u64 = 1_000_000_000 / 1024;
const MIB: i64 = 1024 * 1024;
/// Rotation of `json-file` logs, unless the definition says otherwise.
const LOG_ROTATION: [(&str, &str); 2] = [("max-size", "20m"), ("max-file", "5")];

/// What the runtime has prepared on this machine for one container.
#[derive(Default)]
pub(super) struct Prepared {
    pub(super) mounts: Vec<Mount>,
    /// The cgroup that limits the task as a whole.
    pub(super) cgroup_parent: Option<String>,
    /// The socket of the task's log router.
    pub(super) firelens_socket: Option<PathBuf>,
    /// Whether the task's `none` network is a namespace that its containers share.
    pub(super) shares_none_network: bool,
    /// The instance's DNS server.
    pub(super) resolver: Option<Ipv4Addr>,
    /// The limit of open files, unless the definition has one.
    pub(super) open_files: Option<i64>,
    /// The limit on the task's processes, or 0 for none.
    pub(super) processes: u64,
    pub(super) oom_score: Option<i64>,
    /// Whether the machine may have GPUs, which a container must see only if it asks for them.
    pub(super) has_gpu_driver: bool,
    /// The engine is Docker, and the agent can read its containers' files.
    pub(super) can_read_local_logs: bool,
}

pub(super) fn non_empty<T: Clone>(values: &[T]) -> Option<Vec<T>> {
    (!values.is_empty()).then(|| values.to_vec())
}

pub(super) fn non_blank(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// The DNS servers from the task definition, or else the instance's resolver.
pub(super) fn name_servers(stated: &[String], resolver: Option<Ipv4Addr>) -> Option<Vec<String>> {
    non_empty(stated).or_else(|| Some(vec![resolver?.to_string()]))
}

pub(super) fn extra_hosts(entries: &[HostEntry]) -> Option<Vec<String>> {
    non_empty(
        &entries
            .iter()
            .map(|entry| format!("{}:{}", entry.hostname, entry.ip_address))
            .collect::<Vec<_>>(),
    )
}

pub(super) fn sysctls<'a>(
    controls: impl Iterator<Item = &'a SystemControl>,
) -> Option<HashMap<String, String>> {
    Some(
        controls
            .filter(|one| !one.namespace.is_empty())
            .map(|one| (one.namespace.clone(), one.value.clone()))
            .collect(),
    )
}

pub(super) fn body(spec: &ContainerSpec, prepared: Prepared) -> ContainerCreateBody {
    let hides_gpus = prepared.has_gpu_driver && spec.tag.gpus.is_empty();
    let options = &spec.options;
    // A container that joins the network of the task's pause container gets its hostname, DNS and ports from there.
    let joins = matches!(spec.network, NetworkMode::Awsvpc(_)) || prepared.shares_none_network;
    let ports = if joins || spec.network == NetworkMode::Host {
        &[]
    } else {
        spec.tag.ports.as_slice()
    };
    let resolver = prepared
        .resolver
        .filter(|_| !options.disable_networking && spec.network != NetworkMode::None);
    let mut host_config = host_config(spec, prepared);
    host_config.port_bindings = Some(network::bindings(ports, None));
    host_config.sysctls = sysctls(
        options
            .system_controls
            .iter()
            .filter(|one| !(joins && one.is_of_network())),
    );
    if joins {
        host_config.network_mode = Some(format!("container:{}", network::name(&spec.tag.key.task)));
    } else {
        host_config.network_mode = Some(
            if options.disable_networking {
                "none"
            } else {
                spec.network.as_str()
            }
            .to_owned(),
        );
        host_config.dns = name_servers(&options.dns_servers, resolver);
        host_config.dns_search = non_empty(&options.dns_search_domains);
        host_config.extra_hosts = extra_hosts(&options.extra_hosts);
    }
    let (arguments, mut environment): (Vec<_>, Vec<_>) = spec
        .full_environment()
        .into_iter()
        .partition(|(name, _)| name.starts_with(ARGUMENT_PREFIX));
    if hides_gpus {
        gpus::hide(&mut environment);
    }
    let health_check = spec.health_check.clone().map(|mut check| {
        check.command = with_arguments(&check.command, &arguments);
        check
    });
    let labels = labels::labels(spec).into_iter();
    ContainerCreateBody {
        hostname: non_blank(&spec.hostname).filter(|_| !joins),
        user: non_blank(&spec.user),
        working_dir: non_blank(&spec.working_directory),
        image: Some(spec.image.clone()),
        entrypoint: non_empty(&with_arguments(&spec.entry_point, &arguments)).or(options
            .extensions
            .clears_entry_point
            .then(|| vec![String::new()])),
        stop_signal: non_blank(&options.extensions.stop_signal),
        cmd: non_empty(&with_arguments(&spec.command, &arguments)),
        env: Some(environment.iter().map(assignment).collect()),
        open_stdin: Some(options.interactive),
        tty: Some(options.pseudo_terminal),
        exposed_ports: Some(ports.iter().map(Port::to_string).collect()),
        labels: Some(
            labels
                .map(|(name, value)| (name, with_argument(&value, &arguments)))
                .collect(),
        ),
        healthcheck: Some(health::extended(health_check.as_ref(), &options.extensions)),
        host_config: Some(host_config),
        ..Default::default()
    }
}

fn assignment((name, value): &(String, String)) -> String {
    format!("{name}={value}")
}

/// The word itself, or the value of the secret among `arguments` to which the word refers.
fn with_argument(word: &str, arguments: &[(String, String)]) -> String {
    let secret = arguments
        .iter()
        .find(|(name, _)| argument_reference(name) == word);
    secret.map_or(word, |(_, value)| value).to_owned()
}

fn with_arguments(words: &[String], arguments: &[(String, String)]) -> Vec<String> {
    words
        .iter()
        .map(|word| with_argument(word, arguments))
        .collect()
}

fn host_config(spec: &ContainerSpec, prepared: Prepared) -> HostConfig {
    let (options, task) = (&spec.options, &spec.task.options);
    let limit = |number: u64| i64::try_from(number).ok().filter(|number| *number > 0);
    let bytes = |mib: u64| limit(mib).map(|mib| mib.saturating_mul(MIB));
    let sibling = |name: &str| {
        container_name(&ContainerKey {
            task: spec.tag.key.task,
            container: name.to_owned(),
        })
    };
    let namespace = |mode: &str| match mode {
        "task" => Some(format!("container:{}", network::name(&spec.tag.key.task))),
        other => non_blank(other),
    };
    let links = options.links.iter().map(|link| {
        let (name, alias) = link.split_once(':').unwrap_or((link, link));
        format!("{}:{alias}", sibling(name))
    });
    let volumes_from = options.volumes_from.iter().map(|from| {
        format!(
            "{}:{}",
            sibling(&from.source_container),
            if from.read_only { "ro" } else { "rw" }
        )
    });
    let ulimits = options.ulimits.iter().map(|one| ResourcesUlimits {
        name: Some(one.name.clone()),
        soft: Some(one.soft_limit),
        hard: Some(one.hard_limit),
    });
    let has_own = options.ulimits.iter().any(|one| one.name == "nofile");
    let open_files = prepared
        .open_files
        .filter(|_| !has_own)
        .map(|limit| ResourcesUlimits {
            name: Some("nofile".to_owned()),
            soft: Some(limit),
            hard: Some(limit),
        });
    let memory = bytes(spec.memory_mib);
    HostConfig {
        memory,
        memory_reservation: bytes(spec.memory_reservation_mib),
        cpu_shares: limit(shares(spec.cpu_shares)),
        nano_cpus: limit(spec.cpu_limit_units.saturating_mul(NANO_PER_UNIT))
            .filter(|_| prepared.cgroup_parent.is_none()),
        device_requests: gpus::requests(&spec.tag.gpus),
        privileged: Some(spec.privileged),
        group_add: non_empty(&options.extensions.group_add),
        // Without its own limit, a container gets systemd's default, which can be below the task's limit.
        pids_limit: options.extensions.pids_limit.or(limit(prepared.processes)),
        oom_score_adj: prepared.oom_score,
        readonly_rootfs: Some(spec.readonly_root),
        security_opt: non_empty(&options.docker_security_options),
        ipc_mode: namespace(&task.ipc_mode),
        pid_mode: namespace(&task.pid_mode),
        links: Some(links.collect()),
        volumes_from: Some(volumes_from.collect()),
        ulimits: Some(ulimits.chain(open_files).collect()),
        log_config: Some(log_config(spec, &prepared)),
        mounts: Some(prepared.mounts),
        cgroup_parent: prepared.cgroup_parent,
        ..linux_config(&options.linux_parameters, memory)
    }
}

fn linux_config(linux: &LinuxParameters, memory: Option<i64>) -> HostConfig {
    let tmpfs = linux.tmpfs.iter().map(|one| {
        let options = one
            .mount_options
            .iter()
            .cloned()
            .chain([format!("size={}m", one.size)]);
        (
            one.container_path.clone(),
            options.collect::<Vec<_>>().join(","),
        )
    });
    HostConfig {
        cap_add: non_empty(&linux.capabilities.add),
        cap_drop: non_empty(&linux.capabilities.drop),
        devices: Some(linux.devices.iter().map(device).collect()),
        init: linux.init_process_enabled.then_some(true),
        shm_size: linux.shared_memory_size.map(|mib| mib.saturating_mul(MIB)),
        tmpfs: Some(tmpfs.collect()),
        // Docker's limit is for memory and swap together.
        memory_swap: memory
            .zip(linux.max_swap)
            .map(|(memory, swap)| memory.saturating_add(swap.saturating_mul(MIB))),
        memory_swappiness: linux.swappiness,
        ..Default::default()
    }
}

fn device(device: &Device) -> DeviceMapping {
    // `read`, `write` and `mknod` are Docker's r, w and m.
    let permissions: String = device
        .permissions
        .iter()
        .filter_map(|word| word.chars().next())
        .collect();
    DeviceMapping {
        path_on_host: Some(device.host_path.clone()),
        path_in_container: non_blank(&device.container_path)
            .or_else(|| Some(device.host_path.clone())),
        cgroup_permissions: non_blank(&permissions).or_else(|| Some("rwm".to_owned())),
    }
}

fn log_config(spec: &ContainerSpec, prepared: &Prepared) -> HostConfigLogConfig {
    let log = spec.options.log_configuration.clone().unwrap_or_default();
    let mut options: HashMap<String, String> = spec
        .resolved
        .log_options
        .clone()
        .unwrap_or(log.options)
        .into_iter()
        .collect();
    let driver = match (log.log_driver.as_str(), &prepared.firelens_socket) {
        ("awsfirelens", Some(socket)) => {
            let buffer = options
                .remove(BUFFER_LIMIT)
                .map(|limit| ("fluentd-buffer-limit", limit));
            let ours = [
                ("fluentd-address", format!("unix://{}", socket.display())),
                ("fluentd-async", "true".to_owned()),
                ("fluentd-sub-second-precision", "true".to_owned()),
                (
                    "tag",
                    format!("{}-firelens-{}", spec.tag.key.container, spec.tag.key.task),
                ),
            ];
            options = ours
                .into_iter()
                .chain(buffer)
                .map(|(name, value)| (name.to_owned(), value))
                .collect();
            "fluentd"
        }
        ("" | "json-file", _) => {
            for (name, value) in LOG_ROTATION {
                options
                    .entry(name.to_owned())
                    .or_insert_with(|| value.to_owned());
            }
            // Prefer `local`, because `json-file` corrupts a multibyte character at which it splits a long line.
            if spec.options.is_awslogs && prepared.can_read_local_logs {
                options.insert("compress".to_owned(), "false".to_owned());
                "local"
            } else {
                "json-file"
            }
        }
        (other, _) => other,
    };
    HostConfigLogConfig {
        typ: Some(driver.to_owned()),
        config: Some(options),
    }
}

/// The CPU shares for Docker. Like ECS, this raises 0 and 1 to 2, the kernel's minimum. Docker would treat 0 as 1024.
fn shares(units: u64) -> u64 {
    units.max(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::gpus::tests::asking;

    #[test]
    fn a_container_without_cpu_gets_as_few_shares_as_the_kernel_takes() {
        assert_eq!([0, 1, 2, 1024].map(shares), [2, 2, 2, 1024]);
    }

    #[test]
    fn logs_rotate_by_default() {
        let options = log_config(&asking("a", 0), &Prepared::default())
            .config
            .unwrap();
        assert_eq!(
            (options["max-size"].as_str(), options["max-file"].as_str()),
            ("20m", "5")
        );
    }
}
