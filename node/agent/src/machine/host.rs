//! What this machine offers: CPU, memory, GPUs, the ports that are taken, and the attributes by which placement chooses.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use std::path::{Path, PathBuf};

use quorate_proto::agent as wire;

use crate::config::{Config, PortRange};
use crate::runtime::{Port, Protocol};

/// CPU units a core has in ECS.
const UNITS_PER_CORE: usize = 1024;
/// The attribute with the address at which other machines reach this machine. The EC2 and SSM APIs show it for discovery.
pub(crate) const ADDRESS: &str = "quorate.address";
/// The attribute that says why an instance is not on the task network.
pub(crate) const NETWORK_PROBLEM: &str = "quorate.task-network.problem";
const MIB: u64 = 1024 * 1024;
/// The minor versions of Docker's remote API that task definitions can require. Every current engine supports them all.
const DOCKER_API_MINORS: std::ops::RangeInclusive<u32> = 17..=44;

/// The machine's description for registration. It is measured once, except for the ports in use, which are read at every registration.
#[derive(Clone, Debug)]
pub struct Host {
    /// Short name or ARN of the cluster to join.
    pub cluster: String,
    /// The machine's name.
    pub hostname: String,
    /// CPU on offer, 1024 units a core.
    pub cpu_units: i64,
    /// Memory on offer.
    pub memory_mib: i64,
    /// Ids of the GPUs that tasks may be given.
    pub gpus: BTreeSet<String>,
    /// Host ports never to be given to tasks.
    pub reserved_ports: BTreeSet<u16>,
    /// Returns the ports on which some process currently listens.
    pub listening: fn(Protocol) -> BTreeSet<u16>,
    /// Instance attributes, which placement constraints can match.
    pub attributes: BTreeMap<String, String>,
    /// `DockerVersion: ...`; empty without Docker.
    pub docker_version: String,
    /// Host ports for dynamic mappings. If `None`, the control plane chooses the range.
    pub dynamic_ports: Option<PortRange>,
}

impl Host {
    /// Measures the machine. Values in `config` override the measurements.
    pub(crate) fn measure(
        config: &Config,
        runtime: (&str, String),
        gpus: BTreeSet<String>,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let cpu_units = config.cpu.map_or_else(
            || i64::try_from(cores * UNITS_PER_CORE).unwrap_or(i64::MAX),
            i64::from,
        );
        let memory_mib = match config.memory {
            Some(mib) => mib
                .saturating_sub(config.reserved_memory.unwrap_or(0))
                .into(),
            None => {
                let machine_mib = memory_mib();
                machine_mib
                    .saturating_sub(reserved_mib(config, machine_mib))
                    .cast_signed()
            }
        };
        let mut attributes = found_attributes(runtime.0);
        if config.no_privileged {
            attributes.remove("com.amazonaws.ecs.capability.privileged-container");
        }
        attributes.extend(
            crate::machine::own_address::detect(&config.nodes, None)
                .map(|address| (ADDRESS.to_owned(), address.to_string())),
        );
        let hostname = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned();
        attributes.insert("quorate.hostname".to_owned(), hostname.clone());
        if !config.ingress_address.is_unspecified() && !config.ingress_address.is_loopback() {
            attributes.insert(
                "quorate.ingress-address".to_owned(),
                config.ingress_address.to_string(),
            );
        }
        attributes.extend(
            config
                .hooks
                .keys()
                .map(|name| (format!("quorate.hook.{name}"), String::new())),
        );
        attributes.extend(config.attributes.clone());
        Self {
            dynamic_ports: config.dynamic_ports,
            cluster: config.cluster.clone(),
            hostname,
            cpu_units,
            memory_mib,
            gpus: config.gpus.clone().unwrap_or(gpus),
            reserved_ports: config.reserved_ports.iter().copied().collect(),
            listening,
            attributes,
            docker_version: if runtime.0 == "docker" {
                format!("DockerVersion: {}", runtime.1)
            } else {
                String::new()
            },
        }
    }

    /// The resources in ECS's names. Ports in `own` belong to tasks the control plane counts itself.
    pub(crate) fn resources(&self, own: &BTreeSet<Port>) -> Vec<wire::Resource> {
        let integer = |name: &str, integer| wire::Resource {
            name: name.to_owned(),
            integer,
            string_set: Vec::new(),
        };
        let ports = |name: &str, protocol| {
            let mut taken = (self.listening)(protocol);
            taken.retain(|host| {
                !own.iter()
                    .any(|port| port.host == *host && port.protocol == protocol)
            });
            taken.extend(&self.reserved_ports);
            wire::Resource {
                name: name.to_owned(),
                integer: 0,
                string_set: taken.iter().map(u16::to_string).collect(),
            }
        };
        let gpus = wire::Resource {
            string_set: self.gpus.iter().cloned().collect(),
            ..integer("GPU", i64::try_from(self.gpus.len()).unwrap_or(i64::MAX))
        };
        vec![
            integer("CPU", self.cpu_units),
            integer("MEMORY", self.memory_mib),
            ports("PORTS", Protocol::Tcp),
            ports("PORTS_UDP", Protocol::Udp),
            gpus,
        ]
    }

    /// The detected and the configured attributes.
    pub(crate) fn attributes(&self) -> Vec<wire::Attribute> {
        let pairs = self.attributes.iter();
        pairs
            .map(|(name, value)| wire::Attribute {
                name: name.clone(),
                value: value.clone(),
            })
            .collect()
    }

    /// The versions of the agent and of Docker.
    pub(crate) fn version(&self) -> wire::VersionInfo {
        wire::VersionInfo {
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            agent_hash: quorate_proto::build_info::commit().to_owned(),
            docker_version: self.docker_version.clone(),
        }
    }
}

/// The memory that the kernel, the node, the agent, the proxy and Docker keep.
pub(crate) fn reserved_mib(config: &Config, machine_mib: u64) -> u64 {
    let by_default = (400 + machine_mib / 10).min(2048).min(machine_mib / 2);
    config.reserved_memory.map_or(by_default, u64::from)
}

fn found_attributes(runtime: &str) -> BTreeMap<String, String> {
    let architecture = match std::env::consts::ARCH {
        "aarch64" => "arm64",
        other => other,
    };
    let mut attributes = BTreeMap::from(
        [
            ("ecs.os-type", "linux"),
            ("ecs.os-family", "LINUX"),
            ("ecs.cpu-architecture", architecture),
            ("ecs.capability.container-health-check", ""),
            ("ecs.capability.task-cpu-mem-limit", ""),
            ("ecs.capability.task-eni", ""),
            ("quorate.runtime", runtime),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    if runtime == "docker" {
        let minors = DOCKER_API_MINORS.map(|minor| format!("docker-remote-api.1.{minor}"));
        let others = ["privileged-container", "logging-driver.json-file"].map(str::to_owned);
        attributes.extend(minors.chain(others).map(|name| {
            (
                format!("com.amazonaws.ecs.capability.{name}"),
                String::new(),
            )
        }));
    }
    attributes
}

/// Identifies this boot of the machine. A container has the kernel's id of its host, so the start of process 1 counts too.
pub(crate) fn boot_id() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let init = read("/proc/1/stat");
    let init_started = init
        .rsplit(')')
        .next()
        .and_then(|fields| fields.split_whitespace().nth(19))
        .unwrap_or_default();
    format!(
        "{} {init_started}",
        read("/proc/sys/kernel/random/boot_id").trim()
    )
}

/// The memory of the machine, or of the tightest cgroup this process lives in.
fn memory_mib() -> u64 {
    let total = fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| meminfo_bytes(&text, "MemTotal:"))
        .unwrap_or(0);
    let limits = fs::read_to_string("/proc/self/cgroup")
        .map(|text| limit_files(&text))
        .unwrap_or_default();
    let limits = limits
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok());
    limits.chain([total]).min().unwrap_or(total) / MIB
}

pub(crate) fn meminfo_bytes(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim()
        .trim_end_matches("kB")
        .trim()
        .parse::<u64>()
        .ok()
        .map(|kib| kib * 1024)
}

/// The files that may hold a memory limit for this process: its own cgroup's and those of all above it.
fn limit_files(cgroup: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in cgroup.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => continue,
        };
        let below = Path::new(path.trim_start_matches('/'));
        files.extend(
            below
                .ancestors()
                .map(|ancestor| Path::new(root).join(ancestor).join(file)),
        );
    }
    files
}

/// The ports on which something on this host listens.
fn listening(protocol: Protocol) -> BTreeSet<u16> {
    let (tables, state) = match protocol {
        Protocol::Tcp => (["/proc/net/tcp", "/proc/net/tcp6"], "0A"),
        Protocol::Udp => (["/proc/net/udp", "/proc/net/udp6"], "07"),
    };
    let tables = tables.map(|path| fs::read_to_string(path).unwrap_or_default());
    tables
        .iter()
        .flat_map(|table| bound_ports(table, state))
        .collect()
}

fn bound_ports(table: &str, state: &str) -> Vec<u16> {
    let bound = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, found) = (fields.next()?, fields.nth(1)?);
        let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
        (found == state).then_some(port)
    };
    table.lines().skip(1).filter_map(bound).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn proc_files_are_read_as_the_kernel_writes_them() {
        assert_eq!(
            meminfo_bytes("MemFree: 1 kB\nMemTotal:       24685148 kB\n", "MemTotal:"),
            Some(24685148 * 1024)
        );
        let table = "  sl  local_address rem_address   st\n   0: 0100007F:19AA 00000000:0000 0A 00000000\n   1: 0100007F:C350 0100007F:19AA 01 0\n";
        assert_eq!(bound_ports(table, "0A"), [6570]);
        let files = limit_files("4:memory:/a/b\n0::/c\n9:name=systemd:/\n");
        assert!(files.contains(&PathBuf::from(
            "/sys/fs/cgroup/memory/a/memory.limit_in_bytes"
        )));
        assert!(files.contains(&PathBuf::from("/sys/fs/cgroup/c/memory.max")));
    }

    #[test]
    fn a_small_machine_keeps_enough_memory_for_itself() {
        let reserves = [512, 1500, 4000, 64_000].map(|mib| reserved_mib(&Config::default(), mib));
        assert_eq!(reserves, [256, 550, 800, 2048]);
    }

    #[test]
    fn gpus_are_registered_by_number_and_by_id() {
        let ids = ["GPU-a", "GPU-b"].map(str::to_owned);
        let config = Config {
            gpus: Some(BTreeSet::from(ids.clone())),
            ..Config::default()
        };
        let host = Host::measure(&config, ("process", String::new()), BTreeSet::new());
        let resources = host.resources(&BTreeSet::new());
        let gpus = resources.iter().find(|one| one.name == "GPU").unwrap();
        assert_eq!((gpus.integer, gpus.string_set.as_slice()), (2, &ids[..]));
    }

    #[test]
    fn a_port_of_ours_is_not_taken_but_a_reserved_one_is() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let config = Config {
            reserved_ports: vec![9],
            ..Config::default()
        };
        let host = Host::measure(&config, ("process", String::new()), BTreeSet::new());
        let taken = |own: &BTreeSet<Port>| host.resources(own)[2].string_set.clone();
        assert!(taken(&BTreeSet::new()).contains(&port.to_string()));
        assert!(taken(&BTreeSet::new()).contains(&"9".to_owned()));
        let own = BTreeSet::from([Port {
            container: 80,
            host: port,
            protocol: Protocol::Tcp,
        }]);
        assert!(!taken(&own).contains(&port.to_string()));
        assert!(
            host.attributes()
                .iter()
                .any(|attribute| attribute.name == "ecs.os-type" && attribute.value == "linux")
        );
    }
}
