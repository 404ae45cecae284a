//! A cluster whose agents each have a machine and a Docker engine of their own, and a VPC in it: for tests and benchmarks of the task network.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use quorate_chaos::cluster::{CLIENTS, ClusterOptions, Machines, Runtime};
use serde_json::{Value, json};

use crate::ecs::{Ecs, IMAGE, TASK_LIMIT};
use crate::engine::Engine;
use crate::harness::{TestCluster, eventually};
use crate::tools::{Operator, run};

/// The port on which [`SERVER`] serves `/tmp`.
pub const PORT: u16 = 8080;
/// A container's script: it serves until it is told to stop, and then ends at once.
pub const SERVER: &str =
    "echo hello >/tmp/index.html; trap 'exit 0' TERM; httpd -f -p 8080 -h /tmp & wait";

/// A cluster with a network namespace ("machine") and a Docker engine for each agent. Starting it moves the calling thread into
/// the clients' namespace.
#[derive(Debug)]
pub struct Hosts {
    /// The engines by agent name. Declared first, so that they stop before their machines are removed.
    engines: BTreeMap<String, Engine>,
    /// Agent `aN` is in the Nth of the zones `zone-a`, `zone-b` and `zone-c`.
    pub cluster: TestCluster,
    /// The ids that `network.py create` printed.
    pub ids: Value,
}

impl Hosts {
    /// Starts the cluster. IP forwarding is off when the engines start, so Docker sets the forwarding policy to DROP.
    ///
    /// # Panics
    /// If anything does not start.
    pub async fn start(adjust: impl FnOnce(&mut ClusterOptions)) -> Self {
        let mut cluster = TestCluster::launch(|options| {
            (
                options.nodes,
                options.agents,
                options.runtime,
                options.machines,
            ) = (1, 3, Runtime::Docker, Some(Machines::default()));
            options.node_arguments = vec!["--healthy-after=1s".to_owned()];
            options.agent_arguments = vec!["--docker-host=unix:///nonexistent".to_owned()];
            adjust(options);
        });
        let agents: Vec<String> = cluster
            .names()
            .into_iter()
            .filter(|name| name.starts_with('a'))
            .collect();
        let engines = agents.iter().map(|agent| {
            let machine = cluster.machine(agent).expect("a machine");
            machine
                .run("sh", &["-c", "echo 0 >/proc/sys/net/ipv4/ip_forward"])
                .expect("it can be set");
            let enter = machine.command("env");
            let words: Vec<_> = [enter.get_program()]
                .into_iter()
                .chain(enter.get_args())
                .map(|word| word.to_string_lossy())
                .collect();
            let launcher = words.join(" ");
            async move { (agent.clone(), Engine::new(&launcher, "").await) }
        });
        let engines = BTreeMap::from_iter(futures::future::join_all(engines).await);
        cluster.enter().expect("the clients have a machine");
        let resolv_conf = cluster.directory().join("resolv.conf");
        fs::write(
            &resolv_conf,
            format!(
                "nameserver {}\n",
                cluster.machine(CLIENTS).expect("a machine").address
            ),
        )
        .expect("it can be written");
        for (agent, engine) in &engines {
            cluster.exit_code(agent).expect("it ends without an engine");
            let changed = cluster.reconfigure(agent, |arguments, variables| {
                arguments.retain(|word| !word.starts_with("--docker-host"));
                arguments.extend([
                    format!("--docker-host={}", engine.host()),
                    format!("--resolv-conf={}", resolv_conf.display()),
                ]);
                variables.insert(
                    "QUORATE_AGENT_TASK_NETWORK".to_owned(),
                    "required".to_owned(),
                );
            });
            changed
                .and_then(|()| cluster.start(agent))
                .expect("the agent starts");
        }
        cluster.serve().await;
        let ids = serde_json::from_str(&Operator::of(&cluster).python("network.py", &["create"]))
            .expect("it prints JSON");
        Self {
            engines,
            cluster,
            ids,
        }
    }

    /// A client of all nodes.
    #[must_use]
    pub fn ecs(&self) -> Ecs {
        self.cluster.any()
    }

    /// Calls any service with boto3.
    ///
    /// # Panics
    /// If the call fails.
    pub fn call(&self, service: &str, operation: &str, input: &Value) -> Value {
        serde_json::from_str(
            &Operator::of(&self.cluster)
                .python("network.py", &[service, operation, &input.to_string()]),
        )
        .expect("it prints JSON")
    }

    /// Registers a definition with one container, `app`, that maps [`PORT`]. `more` has further members of the container.
    pub async fn register(&self, family: &str, mode: &str, script: &str, more: Value) {
        let mut container = json!({"name": "app", "image": IMAGE, "memory": 64, "command": ["sh", "-c", script], "portMappings": [{"containerPort": PORT, "name": "http"}]});
        more.as_object()
            .into_iter()
            .flatten()
            .for_each(|(name, value)| container[name] = value.clone());
        self.ecs()
            .call(
                "RegisterTaskDefinition",
                json!({"family": family, "networkMode": mode, "containerDefinitions": [container]}),
            )
            .await;
    }

    /// Returns the RunTask or CreateService fields that place a task on `agent`. For `awsvpc`, `group` is a key of [`Self::ids`].
    #[must_use]
    pub fn launch(&self, family: &str, agent: &str, group: Option<&str>) -> Value {
        let rule = format!(
            "attribute:ecs.availability-zone == {}",
            self.cluster
                .machine(agent)
                .map_or("", |machine| &machine.zone)
        );
        let mut input = json!({"taskDefinition": family, "placementConstraints": [{"type": "memberOf", "expression": rule}]});
        if let Some(group) = group {
            input["networkConfiguration"] = json!({"awsvpcConfiguration": {"subnets": [self.ids["subnet"]], "securityGroups": [self.ids[group]]}});
        }
        input
    }

    /// Starts a task, and returns its ARN.
    ///
    /// # Panics
    /// If it is not placed.
    pub async fn run(&self, input: Value) -> String {
        let answer = self.ecs().call("RunTask", input).await;
        answer["tasks"][0]["taskArn"]
            .as_str()
            .unwrap_or_else(|| panic!("{answer}"))
            .to_owned()
    }

    /// Creates a service of one task, and returns the task once it runs.
    pub async fn serve(&self, name: &str, mut input: Value) -> Value {
        let ecs = self.ecs();
        (input["serviceName"], input["desiredCount"]) = (name.into(), 1.into());
        ecs.call("CreateService", input).await;
        eventually(&format!("{name} runs"), TASK_LIMIT, || async {
            ecs.service_tasks(name)
                .await
                .pop()
                .filter(|task| task["lastStatus"] == "RUNNING")
        })
        .await
    }

    /// Creates `NAME.shop.local` with a stable address, and returns the `serviceRegistries` for it.
    ///
    /// # Panics
    /// If a call fails.
    pub async fn stable_name(&self, name: &str) -> Value {
        let ecs = self.ecs();
        let call = async |operation, body| {
            ecs.client()
                .call_service("servicediscovery", operation, body)
                .await
                .expect("Cloud Map takes it")
        };
        let namespaces = call(
            "ListNamespaces",
            json!({"Filters": [{"Name": "NAME", "Values": ["shop.local"]}]}),
        )
        .await;
        let service = json!({
            "Name": name, "NamespaceId": namespaces["Namespaces"][0]["Id"], "DnsConfig": {"DnsRecords": [{"Type": "A", "TTL": 1}]},
            "Tags": [{"Key": "quorate:stable-address", "Value": "true"}],
        });
        json!([{"registryArn": call("CreateService", service).await["Service"]["Arn"]}])
    }

    /// The addresses that the first agent's DNS server gives for a name, once it gives any.
    pub async fn resolve(&self, name: &str) -> String {
        let query = format!(
            "dig +short @{} {name} | grep '^[0-9]'",
            self.gateway("a1").await
        );
        eventually("the name resolves", TASK_LIMIT, || async {
            self.on("a1", &query)
        })
        .await
    }

    /// The address of an agent's engine, for `docker --host`.
    #[must_use]
    pub fn docker_host(&self, agent: &str) -> String {
        self.engines[agent].host()
    }

    fn docker(&self, task: &Value) -> (String, String) {
        let mut engines = self.engines.iter();
        let (_, engine) = engines
            .find(|(agent, _)| {
                self.cluster
                    .machine(agent)
                    .is_ok_and(|machine| task["availabilityZone"] == machine.zone)
            })
            .expect("its zone has an agent");
        (
            engine.host(),
            task["containers"][0]["runtimeId"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
        )
    }

    /// What a script prints in the task's container; `None` if it fails.
    ///
    /// # Panics
    /// If docker cannot be run.
    pub fn exec(&self, task: &Value, script: &str) -> Option<String> {
        let (host, id) = self.docker(task);
        let output = Command::new("docker")
            .args(["--host", &host, "exec", &id, "sh", "-c", script])
            .output()
            .expect("docker runs");
        if !output.status.success() {
            eprintln!(
                "{script}: {}{}",
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            );
        }
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// A program of this system, to be run in the task's network namespace.
    #[must_use]
    pub fn in_network_of(&self, task: &Value, program: &str) -> Command {
        let (host, id) = self.docker(task);
        let mut command = Command::new("nsenter");
        command.args([
            "--net",
            "--target",
            run(
                "docker",
                &[
                    "--host",
                    &host,
                    "inspect",
                    "--format",
                    "{{.State.Pid}}",
                    &id,
                ],
            )
            .trim(),
            program,
        ]);
        command
    }

    /// What a script prints on a member's machine; `None` if it fails.
    pub fn on(&self, member: &str, script: &str) -> Option<String> {
        self.cluster
            .machine(member)
            .ok()?
            .run("sh", &["-c", script])
            .ok()
            .map(|text| text.trim().to_owned())
    }

    /// The process id of an agent's data plane, or of the newer one while there are two.
    #[must_use]
    pub fn dataplane(&self, agent: &str) -> Option<u32> {
        self.on(
            agent,
            &format!(
                "pgrep -n -f 'dataplan[e] {}/{agent}/'",
                self.cluster.directory().display()
            ),
        )?
        .parse()
        .ok()
    }

    /// An agent's address on the task network.
    ///
    /// # Panics
    /// If it has none in time.
    pub async fn gateway(&self, agent: &str) -> String {
        eventually("the agent has a gateway", TASK_LIMIT, || async {
            self.on(
                agent,
                "ip -4 -brief address show quorate0 | grep -o '10[.0-9]*'",
            )
        })
        .await
    }
}

/// A task's own address.
#[must_use]
pub fn address(task: &Value) -> &str {
    task["containers"][0]["networkInterfaces"][0]["privateIpv4Address"]
        .as_str()
        .unwrap_or_default()
}
