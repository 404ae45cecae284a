//! Security tests on clusters that are set up with `quorate init` and the join commands that it prints. Each member has its own machine.

mod callers;
mod certificates;
mod joining;
mod roles;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_chaos::cluster::{Machines, REGION};
use quorate_client::{Client, ClientConfig};
use quorate_tests::ecs::Ecs;
use quorate_tests::harness::{CALL_LIMIT, SERVING_LIMIT, TestCluster, eventually, quorate_binary};
use quorate_tests::tools::{Operator, run};
use serde_json::{Value, json};

pub(crate) fn https(endpoints: Vec<String>, (id, secret): (&str, &str), bundle: &Path) -> Ecs {
    let config = ClientConfig {
        endpoints,
        region: REGION.to_owned(),
        access_key_id: id.to_owned(),
        secret_access_key: secret.to_owned(),
        session_token: None,
        timeout: CALL_LIMIT,
    };
    Ecs::new(Client::with_ca_bundle(config, Some(bundle)).expect("a client can be made"))
}

/// The environment variables that sourcing `first-access-key` sets.
const VARIABLES: [&str; 8] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_CA_BUNDLE",
    "AWS_ENDPOINT_URL_ECS",
    "AWS_ENDPOINT_URL_IAM",
    "AWS_ENDPOINT_URL_STS",
    "AWS_ENDPOINT_URL_SSM",
    "AWS_ENDPOINT_URL_SECRETS_MANAGER",
];

struct Site {
    cluster: TestCluster,
    variables: BTreeMap<&'static str, String>,
    operator: Operator,
}

impl Site {
    /// Runs `quorate init` on n1. Nothing runs on the other machines yet. The calling thread moves to the clients' machine.
    async fn init(nodes: usize, agents: usize, flags: &[&str]) -> Self {
        let mut cluster = TestCluster::launch(|options| {
            (options.nodes, options.agents, options.machines) =
                (nodes, agents, Some(Machines::default()));
            options.binary = PathBuf::from("/bin/true");
        });
        cluster.enter().expect("the clients have a machine");
        for name in cluster.names() {
            cluster.exit_code(&name).expect("it was started");
            cluster
                .install(&name, &quorate_binary())
                .expect("it is a member");
        }
        let address = cluster
            .machine("n1")
            .expect("a machine")
            .address
            .to_string();
        start(
            &mut cluster,
            "n1",
            &[&["init", "--advertise", &address], flags].concat(),
        );
        let operator = Operator::of(&cluster);
        let mut site = Self {
            cluster,
            variables: BTreeMap::new(),
            operator,
        };
        let file = site.printed("n1", "    . ").await;
        let script = format!(
            ". \"$0\"; for name in {}; do printenv $name || echo; done",
            VARIABLES.join(" ")
        );
        let values = run("sh", &["-c", &script, &file]);
        site.variables = VARIABLES
            .into_iter()
            .zip(values.lines().map(str::to_owned))
            .collect();
        site.operator = site
            .operator
            .with(site.variables.clone().into_iter().collect());
        site
    }

    /// Also pastes the lines that `init` printed on every other machine, and waits until all take part.
    async fn start(nodes: usize, agents: usize) -> Self {
        let mut site = Self::init(nodes, agents, &[]).await;
        site.join_all().await;
        site
    }

    async fn join_all(&mut self) {
        let (names, log) = (self.cluster.names(), self.log("n1"));
        let tokens: Vec<&str> = log
            .lines()
            .filter_map(|line| line.strip_prefix("quorate join "))
            .collect();
        for name in &names[1..] {
            let is_agent = name.starts_with('a');
            let flags: &[&str] = if is_agent {
                &["--runtime", "process"]
            } else {
                &[]
            };
            start(
                &mut self.cluster,
                name,
                &[&["join", tokens[usize::from(is_agent)]], flags].concat(),
            );
            // One at a time, so that n2 is node 2.
            self.printed(name, "It runs in the foreground.").await;
        }
        self.serving(names.len()).await;
    }

    /// Waits until this many machines vote or are connected.
    async fn serving(&self, machines: usize) {
        let ecs = self.ecs();
        eventually("every machine takes part", SERVING_LIMIT, || async {
            let listed = ecs
                .client()
                .call_quorate("ListNodes", json!({}))
                .await
                .ok()?;
            let voters = listed["nodes"]
                .as_array()?
                .iter()
                .filter(|node| node["role"] == "LEADER" || node["role"] == "FOLLOWER")
                .count();
            let filter = json!({"filter": "agentConnected == true"});
            let agents = ecs
                .client()
                .call("ListContainerInstances", filter)
                .await
                .ok();
            let agents =
                agents.and_then(|listed| listed["containerInstanceArns"].as_array().map(Vec::len));
            (voters + agents.unwrap_or_default() == machines).then_some(())
        })
        .await;
    }

    fn ecs(&self) -> Ecs {
        let key = (
            &*self.variables["AWS_ACCESS_KEY_ID"],
            &*self.variables["AWS_SECRET_ACCESS_KEY"],
        );
        https(
            vec![self.variables["AWS_ENDPOINT_URL_ECS"].clone()],
            key,
            Path::new(&self.variables["AWS_CA_BUNDLE"]),
        )
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(
            &self
                .operator
                .ok(&[arguments, &["--output", "json"]].concat()),
        )
        .expect("it prints JSON")
    }

    fn token(&self, flags: &[&str]) -> String {
        text(&self.json(&[&["token", "create"], flags].concat())["token"])
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.member(name).expect("a member").log()).unwrap_or_default()
    }

    /// The rest of the last line that a member has begun with `prefix`.
    async fn printed(&self, name: &str, prefix: &str) -> String {
        eventually(
            &format!("{name} prints {prefix:?}"),
            SERVING_LIMIT,
            || async {
                self.log(name)
                    .lines()
                    .rev()
                    .find_map(|line| line.strip_prefix(prefix))
                    .map(str::to_owned)
            },
        )
        .await
    }

    /// Starts a member that is down, with the command that it printed for that.
    async fn start_again(&mut self, name: &str) {
        let line = self
            .printed(
                name,
                "It runs in the foreground. To start it again: quorate ",
            )
            .await;
        let changed = self.cluster.reconfigure(name, |arguments, _| {
            *arguments = line.split(' ').map(str::to_owned).collect();
        });
        changed
            .and_then(|()| self.cluster.start(name))
            .expect("it starts");
    }

    fn file(&self, name: &str, file: &str) -> PathBuf {
        self.cluster.directory().join(name).join(file)
    }

    fn address(&self, name: &str, port: u16) -> String {
        format!(
            "{}:{port}",
            self.cluster.machine(name).expect("a machine").address
        )
    }
}

/// Runs `quorate WORDS` on a member's machine, with its data directory and without variables.
fn start(cluster: &mut TestCluster, name: &str, words: &[&str]) {
    let data_dir = cluster.directory().join(name).display().to_string();
    let changed = cluster.reconfigure(name, |arguments, variables| {
        *arguments = [words, &["--data-dir", &data_dir]]
            .concat()
            .into_iter()
            .map(str::to_owned)
            .collect();
        variables.clear();
    });
    changed
        .and_then(|()| cluster.start(name))
        .expect("it starts");
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
        .to_owned()
}
