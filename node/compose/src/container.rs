//! Translates a Compose service's container settings into an ECS container definition.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::task_definition::{
    Capabilities, ContainerDefinition, Device, HostEntry, KeyValuePair, LinuxParameters,
    LogConfiguration, ResourceRequirement, SystemControl, Ulimit,
};

use super::item::{Item, Result};
use super::load::read_text;
use super::{Reader, words};

/// The default memory reservation, which is not a limit. ECS requires a memory value, and Compose files seldom have one.
const MEMORY_DEFAULT_MIB: u64 = 64;
const TASK_CPU_MIN: u64 = 128;

impl Reader {
    pub(super) fn container(&mut self, name: &str, item: &mut Item) -> Result<ContainerDefinition> {
        let stop_timeout_s = |ms: u32| ms.div_ceil(1000).clamp(1, 3600);
        let mut container = ContainerDefinition {
            name: name.replace('.', "-"),
            image: self.image(name, item)?,
            essential: Some(true),
            environment: self.environment(name, item)?,
            user: item.take("user").text()?.unwrap_or_default(),
            working_directory: item.take("working_dir").text()?.unwrap_or_default(),
            hostname: item.take("hostname").text()?.unwrap_or_default(),
            privileged: item.take("privileged").is_true()?,
            readonly_root_filesystem: item.take("read_only").is_true()?,
            pseudo_terminal: item.take("tty").is_true()?,
            interactive: item.take("stdin_open").is_true()?,
            stop_timeout: Some(
                item.take("stop_grace_period")
                    .milliseconds()?
                    .map_or(quorate_resources::profile::STOP_TIMEOUT_S, stop_timeout_s)
                    .into(),
            ),
            ..ContainerDefinition::default()
        };
        for (key, member) in [
            ("command", &mut container.command),
            ("entrypoint", &mut container.entry_point),
        ] {
            let given = item.take(key);
            let mut words = self.words(&given)?;
            if !given.value.is_null() && words.len() < 2 && words.concat().is_empty() {
                self.extensions.clears_entry_point |= key == "entrypoint";
                words.clear();
                if key == "command" {
                    self.project
                        .notes
                        .differs(&given, "empty, so the image's command is used");
                }
            }
            *member = words;
        }
        self.extensions.stop_signal = item.take("stop_signal").text()?.unwrap_or_default();
        self.extensions.group_add = item.take("group_add").texts()?;
        let labels = self.assignments(item.take("label_file"), item.take("labels"))?;
        container.docker_labels = labels
            .into_iter()
            .map(|(name, value)| (name, value.unwrap_or_default()))
            .collect();
        add_linux_settings(item, &mut container)?;
        container.log_configuration = self.logging(item.take("logging"))?;
        Ok(container)
    }

    pub(super) fn words(&mut self, item: &Item) -> Result<Vec<String>> {
        let Some(line) = item.value.as_str() else {
            return item
                .clone()
                .items()
                .iter()
                .map(|word| Ok(word.text()?.unwrap_or_default()))
                .collect();
        };
        let (words, rest) = words::split(line).map_err(|why| item.error(why))?;
        if !rest.is_empty() {
            self.project.notes.differs(
                item,
                format!("the command ends at {rest:.1}, as in Compose, because no shell runs it"),
            );
        }
        Ok(words)
    }

    fn logging(&mut self, mut item: Item) -> Result<Option<LogConfiguration>> {
        if item.value.is_null() {
            return Ok(None);
        }
        let (driver, options) = (item.take("driver"), texts_by_key(item.take("options"))?);
        self.project.notes.rest(item);
        Ok(match driver.text()?.as_deref().unwrap_or("json-file") {
            known @ ("json-file" | "syslog" | "journald" | "gelf" | "fluentd" | "awslogs"
            | "splunk") => Some(LogConfiguration {
                log_driver: known.to_owned(),
                options,
                secret_options: Vec::new(),
            }),
            _ => {
                self.project
                    .notes
                    .differs(&driver, "the cluster collects the output instead");
                None
            }
        })
    }

    /// Merges assignments from `files` with the inline assignments in `written`, which take precedence. A file can refer to
    /// inline values and to values from earlier files.
    fn assignments(
        &mut self,
        files: Item,
        written: Item,
    ) -> Result<BTreeMap<String, Option<String>>> {
        let written_bytes = super::budget::size(&written.value, 0);
        let written = written
            .entries()?
            .into_iter()
            .map(|(name, it)| Ok((name, it.text()?)))
            .collect::<Result<BTreeMap<_, _>>>()?;
        let mut all = BTreeMap::new();
        for mut file in files.items() {
            let path = self.local_path(&file.take("path").required()?);
            let format = file.take("format");
            let is_raw = format.value == "raw";
            if !is_raw && !format.value.is_null() && format.value != "" {
                return Err(format.error("the only format is raw; omit it for the dotenv format"));
            }
            if file.take("required").is_not_false()? || path.exists() {
                let (text, mut scope) = (
                    read_text(&path, &self.variables.budget).map_err(|why| file.error(why))?,
                    self.variables.scope()?,
                );
                scope.budget.scan(written_bytes)?;
                for (name, value) in written
                    .iter()
                    .filter_map(|(name, value)| Some((name, value.as_ref()?)))
                {
                    scope
                        .values
                        .entry(name.clone())
                        .or_insert_with(|| value.clone());
                }
                if is_raw {
                    all.extend(scope.parse_raw(&text)?);
                } else {
                    all = scope
                        .parse_after(all, &text)
                        .map_err(|why| file.error(format!("{}: {why}", path.display())))?;
                }
                scope.files.insert(path);
                self.variables.keep_records_of(scope);
            }
            self.project.notes.rest(file);
        }
        Ok(all
            .into_iter()
            .map(|(name, value)| (name, Some(value)))
            .chain(written)
            .collect())
    }

    fn environment(&mut self, service: &str, item: &mut Item) -> Result<Vec<KeyValuePair>> {
        let written = item.take("environment");
        let all = self.assignments(item.take("env_file"), written.clone())?;
        let mut from_files = BTreeSet::from_iter(all.keys().cloned());
        for (name, _) in written.entries()? {
            from_files.remove(&name);
        }
        if !from_files.is_empty() {
            self.project
                .env_file_keys
                .insert(service.replace('.', "-"), from_files);
        }
        Ok(all
            .into_iter()
            .filter_map(|(name, value)| Some(KeyValuePair::new(name, value?)))
            .collect())
    }

    pub(super) fn resolver(
        &mut self,
        item: &mut Item,
        container: &mut ContainerDefinition,
        has_own_address: bool,
    ) -> Result<()> {
        container.dns_search_domains = [
            vec![self.project.domain()],
            item.take("dns_search").texts()?,
        ]
        .concat();
        match item.take("dns") {
            servers if has_own_address && !servers.value.is_null() => self
                .project
                .notes
                .differs(&servers, "the instance's resolver is asked instead"),
            servers => container.dns_servers = servers.texts()?,
        }
        let entry = |host: Item| {
            let text = host.required()?;
            let (name, address) = text
                .split_once(['=', ':'])
                .map(|(name, address)| (name, address.trim().trim_matches(['[', ']'])))
                .unwrap_or_default();
            (address == "host-gateway" || address.parse::<std::net::IpAddr>().is_ok())
                .then(|| HostEntry {
                    hostname: name.to_owned(),
                    ip_address: address.to_owned(),
                })
                .ok_or_else(|| host.error("expected NAME=ADDRESS"))
        };
        container.extra_hosts = item
            .take("extra_hosts")
            .items()
            .into_iter()
            .map(entry)
            .collect::<Result<_>>()?;
        Ok(())
    }

    /// Translates GPU requests. A task gets its GPUs exclusively, so `all` is translated to one GPU.
    fn gpus(&mut self, requests: Vec<Item>) -> Vec<ResourceRequirement> {
        let count = |request: &Item| {
            request.value["device_ids"]
                .as_array()
                .map(|it| it.len() as u64)
                .or(request.value["count"].as_u64())
                .unwrap_or(1)
        };
        let total = requests.iter().map(count).fold(0, u64::saturating_add);
        requests.first().map_or_else(Vec::new, |first| {
            self.project.notes.differs(
                first,
                format!("the task reserves {total} of the instance's GPUs"),
            );
            vec![ResourceRequirement {
                r#type: "GPU".to_owned(),
                value: total.to_string(),
                ..ResourceRequirement::default()
            }]
        })
    }

    /// Sets the container's memory, CPU and GPU requirements. Returns the task's CPU limit.
    pub(super) fn resources(
        &mut self,
        item: &mut Item,
        mut resources: Item,
        container: &mut ContainerDefinition,
    ) -> Result<Option<u64>> {
        let units = |item: Item| {
            Ok::<_, String>(
                item.parse::<f64>("a number")?
                    .filter(|cores| *cores > 0.0)
                    .map(|cores| (cores * 1024.0).round() as u64),
            )
        };
        let (mut limits, mut reservations) =
            (resources.take("limits"), resources.take("reservations"));
        let limit = limits
            .take("memory")
            .mib()?
            .or(item.take("mem_limit").mib()?)
            .filter(|mib| *mib > 0);
        let reserved = reservations
            .take("memory")
            .mib()?
            .or(item.take("mem_reservation").mib()?);
        container.memory = limit.map(signed);
        container.resource_requirements = self.gpus(
            [
                item.take("gpus").items(),
                reservations.take("devices").items(),
            ]
            .concat(),
        );
        self.extensions.pids_limit = limits
            .take("pids")
            .parse("a number")?
            .or(item.take("pids_limit").parse("a number")?);
        container.memory_reservation = Some(
            reserved
                .filter(|mib| *mib > 0)
                .unwrap_or(MEMORY_DEFAULT_MIB),
        )
        .filter(|mib| limit.is_none_or(|limit| *mib < limit))
        .map(signed);
        container.cpu = units(reservations.take("cpus"))?.map_or(0, signed);
        let cpu = units(limits.take("cpus"))?.or(units(item.take("cpus"))?);
        if cpu.is_some_and(|units| units < TASK_CPU_MIN) {
            self.project.notes.differs(
                item,
                "the CPU limit is raised to 0.125, the smallest limit of a task",
            );
        }
        [limits, reservations, resources]
            .into_iter()
            .for_each(|rest| self.project.notes.rest(rest));
        Ok(cpu.map(|units| units.max(TASK_CPU_MIN)))
    }
}

/// Adds the security options, sysctls, ulimits and Linux parameters to a container definition.
fn add_linux_settings(item: &mut Item, container: &mut ContainerDefinition) -> Result<()> {
    container.docker_security_options = item
        .take("security_opt")
        .texts()?
        .iter()
        .map(|one| {
            one.trim_end_matches(":true")
                .trim_end_matches("=true")
                .to_owned()
        })
        .collect();
    if container.docker_security_options.iter().any(|it| {
        it.starts_with("seccomp") && !it.ends_with("unconfined") && !it.ends_with("builtin")
    }) {
        return Err(item.error("a seccomp profile in a file is not supported"));
    }
    let devices = item.take("devices").texts()?;
    if let Some(name) = devices.iter().find(|it| !it.starts_with('/')) {
        return Err(item.error(format!(
            "the device {name:.64} is not an absolute path; for a GPU, use `gpus`"
        )));
    }
    container.system_controls = texts_by_key(item.take("sysctls"))?
        .into_iter()
        .map(|(namespace, value)| SystemControl { namespace, value })
        .collect();
    container.ulimits = item
        .take("ulimits")
        .entries()?
        .into_iter()
        .map(ulimit)
        .collect::<Result<_>>()?;
    container.linux_parameters = LinuxParameters {
        init_process_enabled: item.take("init").is_true()?,
        shared_memory_size: item.take("shm_size").mib()?.map(signed),
        capabilities: Capabilities {
            add: item.take("cap_add").texts()?,
            drop: item.take("cap_drop").texts()?,
        },
        devices: devices.iter().map(|text| device(text)).collect(),
        ..LinuxParameters::default()
    };
    Ok(())
}

/// A number as a task definition has it. The node refuses one that is too large.
pub(super) fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

pub(super) fn texts_by_key(item: Item) -> Result<BTreeMap<String, String>> {
    item.entries()?
        .into_iter()
        .map(|(key, value)| Ok((key, value.text()?.unwrap_or_default())))
        .collect()
}

fn ulimit((name, mut item): (String, Item)) -> Result<Ulimit> {
    let [soft, hard] = if item.value.is_object() {
        [item.take("soft"), item.take("hard")]
    } else {
        [item.clone(), item]
    };
    // A value beyond ECS's 32-bit range becomes -1, which means unlimited.
    let limit = |it: Item| {
        let number = it
            .parse::<i64>("a number")?
            .ok_or_else(|| it.error("expected a number"))?;
        Ok::<_, String>(i32::try_from(number).map_or(-1, i64::from))
    };
    Ok(Ulimit {
        name,
        soft_limit: limit(soft)?,
        hard_limit: limit(hard)?,
    })
}

/// Parses `HOST[:CONTAINER[:rwm]]`.
fn device(text: &str) -> Device {
    let parts: Vec<&str> = text.split(':').collect();
    let allowed = [('r', "read"), ('w', "write"), ('m', "mknod")]
        .into_iter()
        .filter(|(letter, _)| parts.get(2).is_none_or(|given| given.contains(*letter)));
    Device {
        host_path: parts[0].to_owned(),
        container_path: parts.get(1).copied().unwrap_or_default().to_owned(),
        permissions: allowed.map(|(_, name)| name.to_owned()).collect(),
    }
}
