//! The task definition of a Compose service.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::item::{Item, Result};
use super::{Reader, read_text};

/// ECS needs a figure for memory, and Compose files seldom have one. It is a reservation, not a limit.
const MEMORY_DEFAULT_MIB: u64 = 64;
const TASK_CPU_MIN: u64 = 128;

impl Reader {
    pub(super) fn definition(
        &mut self,
        name: &str,
        item: &mut Item,
        resources: Item,
    ) -> Result<Value> {
        let image = item.take("image").required().map_err(|_| {
            item.error("an image is required; build and push it first, and name it in `image`")
        })?;
        let mut container = json!({"name": name.replace('.', "-"), "image": image, "essential": true, "environment": self.environment(item)?});
        for (key, member) in [
            ("user", "user"),
            ("working_dir", "workingDirectory"),
            ("hostname", "hostname"),
        ] {
            container[member] = item.take(key).text()?.into();
        }
        for (key, member) in [
            ("privileged", "privileged"),
            ("read_only", "readonlyRootFilesystem"),
            ("tty", "pseudoTerminal"),
            ("stdin_open", "interactive"),
        ] {
            container[member] = item.take(key).is_true()?.then_some(true).into();
        }
        for (key, member) in [("command", "command"), ("entrypoint", "entryPoint")] {
            let given = item.take(key);
            container[member] = words(given.clone())?.into();
            if !given.value.is_null()
                && (container[member] == json!([]) || container[member] == json!([""]))
            {
                self.project
                    .notes
                    .push(given.error("it cannot be cleared, so the image's is used"));
                container[member] = Value::Null;
            }
        }
        container["stopTimeout"] = item.take("stop_grace_period").seconds()?.into();
        container["dockerLabels"] = texts_by_key(item.take("labels"))?.into();
        container["dockerSecurityOptions"] = item
            .take("security_opt")
            .texts()?
            .iter()
            .map(|one| one.trim_end_matches(":true").trim_end_matches("=true"))
            .collect();
        container["systemControls"] = texts_by_key(item.take("sysctls"))?
            .iter()
            .map(|(name, value)| json!({"namespace": name, "value": value}))
            .collect();
        container["ulimits"] = item
            .take("ulimits")
            .entries()?
            .into_iter()
            .map(ulimit)
            .collect::<Result<_>>()?;
        container["healthCheck"] = self.health_check(item.take("healthcheck"))?;
        container["linuxParameters"] = json!({
            "initProcessEnabled": item.take("init").is_true()?.then_some(true),
            "sharedMemorySize": item.take("shm_size").mib()?,
            "capabilities": {"add": item.take("cap_add").texts()?, "drop": item.take("cap_drop").texts()?},
            "devices": item.take("devices").texts()?.iter().map(|text| device(text)).collect::<Value>(),
        });
        let mut logging = item.take("logging");
        if !logging.value.is_null() {
            container["logConfiguration"] = json!({"logDriver": logging.take("driver").text()?.as_deref().unwrap_or("json-file"), "options": texts_by_key(logging.take("options"))?});
            logging.note_rest(&mut self.project.notes);
        }
        let mut definition = json!({"networkMode": self.network(item, &mut container)?});
        definition["cpu"] = self
            .resources(item, resources, &mut container)?
            .map(|units| units.to_string())
            .into();
        definition["volumes"] = self.mounts(name, item, &mut container)?.into();
        definition["containerDefinitions"] = json!([container]);
        prune(&mut definition);
        Ok(definition)
    }

    /// `environment` wins over `env_file`. A name without a value takes the variable's, and is left out if there is none.
    fn environment(&mut self, item: &mut Item) -> Result<Value> {
        let mut all = BTreeMap::new();
        for mut file in item.take("env_file").items() {
            let (required, path) = (
                file.take("required"),
                if file.value.is_object() {
                    file.take("path")
                } else {
                    file.clone()
                },
            );
            let path = self.directory.join(path.required()?);
            if required.value.is_null() || required.is_true()? || path.exists() {
                let parsed = read_text(&path).and_then(|text| self.variables.parse_file(&text));
                all.extend(parsed.map_err(|error| file.error(error))?);
            }
            if file.value.is_object() {
                file.note_rest(&mut self.project.notes);
            }
        }
        for (name, value) in item.take("environment").entries()? {
            if value.value.is_f64() {
                self.project.notes.push(value.error(format!(
                    "it is read as the number {}; quote it",
                    value.value
                )));
            }
            all.extend(
                value
                    .text()?
                    .or_else(|| self.variables.values.get(&name).cloned())
                    .map(|value| (name, value)),
            );
        }
        Ok(all
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect())
    }

    fn network(&mut self, item: &mut Item, container: &mut Value) -> Result<&'static str> {
        let mode = item.take("network_mode");
        if mode.value == "host" {
            self.project
                .notes
                .push(mode.error("the service uses its machine's network, and has no name in DNS"));
        } else if mode.value != "bridge" {
            mode.clone().note_rest(&mut self.project.notes);
        }
        container["dnsSearchDomains"] = [
            vec![self.project.domain()],
            item.take("dns_search").texts()?,
        ]
        .concat()
        .into();
        let hosts = item.take("extra_hosts");
        let mut extra = Vec::new();
        for (text, address) in hosts.clone().entries()? {
            let (name, address) = address
                .text()?
                .map_or_else(
                    || {
                        text.split_once(':')
                            .map(|(name, address)| (name, address.to_owned()))
                    },
                    |address| Some((&text, address)),
                )
                .unwrap_or_default();
            match address.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
                Ok(address) => extra.push(json!({"hostname": name, "ipAddress": address})),
                Err(_) => self
                    .project
                    .notes
                    .push(hosts.error(format!("{text} has no IP address"))),
            }
        }
        container["extraHosts"] = extra.into();
        Ok(if mode.value == "host" {
            "host"
        } else {
            "awsvpc"
        })
    }

    /// Values outside ECS's ranges are moved into them.
    fn health_check(&mut self, mut item: Item) -> Result<Value> {
        let test = item.take("test");
        let command = match test.value.as_str() {
            Some(line) => vec!["CMD-SHELL".to_owned(), line.to_owned()],
            None => test.texts()?,
        };
        if item.take("disable").is_true()? || command == ["NONE"] {
            return Ok(Value::Null);
        }
        let mut check = Value::Null;
        if !command.is_empty() {
            check = json!({"command": command});
            for (key, member, min, max) in [
                ("interval", "interval", 5, 300),
                ("timeout", "timeout", 2, 60),
                ("start_period", "startPeriod", 0, 300),
                ("retries", "retries", 1, 10),
            ] {
                let given = item.take(key);
                let value = if key == "retries" {
                    given.parse("a number")?
                } else {
                    given.seconds()?
                };
                check[member] = value.map(|value| value.clamp(min, max)).into();
                if check[member].as_u64() != value {
                    self.project.notes.push(given.error(format!(
                        "{} is used, because the range is {min} to {max}",
                        check[member]
                    )));
                }
            }
            // Compose's default. ECS's is 5.
            if check["timeout"].is_null() {
                check["timeout"] = 30.into();
            }
        }
        item.note_rest(&mut self.project.notes);
        Ok(check)
    }

    /// Returns the task's CPU limit.
    fn resources(
        &mut self,
        item: &mut Item,
        mut resources: Item,
        container: &mut Value,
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
        container["memory"] = limit.into();
        container["memoryReservation"] = reserved
            .filter(|_| reserved != limit)
            .or(limit.is_none().then_some(MEMORY_DEFAULT_MIB))
            .into();
        container["cpu"] = units(reservations.take("cpus"))?
            .or(item.take("cpu_shares").parse("a number")?)
            .into();
        let cpu = units(limits.take("cpus"))?.or(units(item.take("cpus"))?);
        if cpu.is_some_and(|units| units < TASK_CPU_MIN) {
            self.project
                .notes
                .push(item.error("the CPU limit is raised to the minimum of 0.125"));
        }
        [limits, reservations, resources]
            .into_iter()
            .for_each(|rest| rest.note_rest(&mut self.project.notes));
        Ok(cpu.map(|units| units.max(TASK_CPU_MIN)))
    }
}

/// A text is split as a shell would split it, and is not run by one.
fn words(item: Item) -> Result<Vec<String>> {
    match item.value.as_str() {
        Some(line) => shlex::split(line).ok_or_else(|| item.error("a quote is not closed")),
        None => item
            .items()
            .iter()
            .map(|word| Ok(word.text()?.unwrap_or_default()))
            .collect(),
    }
}

pub(super) fn texts_by_key(item: Item) -> Result<Map<String, Value>> {
    item.entries()?
        .into_iter()
        .map(|(key, value)| Ok((key, value.text()?.unwrap_or_default().into())))
        .collect()
}

fn ulimit((name, mut item): (String, Item)) -> Result<Value> {
    let [soft, hard] = if item.value.is_object() {
        [item.take("soft"), item.take("hard")]
    } else {
        [item.clone(), item]
    };
    Ok(
        json!({"name": name, "softLimit": soft.parse::<i32>("a number")?, "hardLimit": hard.parse::<i32>("a number")?}),
    )
}

/// `HOST[:CONTAINER[:rwm]]`.
fn device(text: &str) -> Value {
    let parts: Vec<&str> = text.split(':').collect();
    let allowed = [('r', "read"), ('w', "write"), ('m', "mknod")]
        .into_iter()
        .filter(|(letter, _)| parts.get(2).is_none_or(|given| given.contains(*letter)));
    json!({"hostPath": parts[0], "containerPath": parts.get(1), "permissions": allowed.map(|(_, name)| name).collect::<Value>()})
}

/// Removes members that are null or empty.
fn prune(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
        Value::Object(members) => {
            members.values_mut().for_each(prune);
            members.retain(|_, member| {
                !member.is_null() && *member != json!([]) && *member != json!({})
            });
        }
        _ => {}
    }
}
