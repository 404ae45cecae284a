//! Wrappers for the programs that tests run: the aws CLI, Python with boto3, docker, curl and the `quorate` CLI. A test fails if
//! a program is missing.

use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use quorate_chaos::cluster::{Cluster, Member, REGION};
use quorate_client::{Client, ClientConfig};
use serde_json::Value;

use crate::ecs::Ecs;
use crate::harness::quorate_binary;

/// The aws CLI, configured to call one node.
#[derive(Debug)]
pub struct Aws {
    program: PathBuf,
    endpoint: Vec<String>,
    environment: Environment,
}

impl Aws {
    /// Configures the aws CLI to call `node`.
    ///
    /// # Panics
    /// If the aws CLI is not there, or the member is no node.
    #[must_use]
    pub fn at(cluster: &Cluster, node: &str) -> Self {
        Self::of(environment(cluster, node))
    }

    /// Uses aws CLI version 1, with the endpoint from `environment`.
    #[must_use]
    pub fn of(environment: Environment) -> Self {
        Self {
            program: tool("QUORATE_AWS", "aws"),
            endpoint: Vec::new(),
            environment,
        }
    }

    /// Uses aws CLI version 2. Debian's build accepts an endpoint only as an argument.
    #[must_use]
    pub fn second(judge: &Judge) -> Self {
        Self {
            program: tool("QUORATE_AWS_2", "/usr/bin/aws"),
            endpoint: vec!["--endpoint-url".to_owned(), judge.endpoint.clone()],
            environment: judge.environment(),
        }
    }

    /// Runs `aws ecs ...` and gives its JSON; nothing where it prints nothing, as the waiters do.
    ///
    /// # Panics
    /// If it fails.
    #[must_use]
    pub fn ecs(&self, arguments: &[&str]) -> Value {
        let mut words = vec!["ecs"];
        words.extend(arguments);
        self.run(&words)
    }

    /// Runs `aws ...` and gives its JSON.
    ///
    /// # Panics
    /// If it fails.
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> Value {
        let output = self.output(arguments);
        assert!(
            output.status.success(),
            "aws {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        match String::from_utf8_lossy(&output.stdout).trim() {
            "" => Value::Null,
            text => serde_json::from_str(text)
                .unwrap_or_else(|error| panic!("aws {}: {error}: {text}", arguments.join(" "))),
        }
    }

    /// Runs `aws ecs ...`, which must fail, and returns its error message.
    ///
    /// # Panics
    /// If it succeeds.
    #[must_use]
    pub fn refused(&self, arguments: &[&str]) -> String {
        let mut words = vec!["ecs"];
        words.extend(arguments);
        let output = self.output(&words);
        assert!(
            !output.status.success(),
            "aws {} succeeded",
            words.join(" ")
        );
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn output(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(&self.program);
        command
            .args(arguments)
            .args(["--output", "json"])
            .args(&self.endpoint)
            .envs(self.environment.iter().cloned());
        command
            .output()
            .unwrap_or_else(|error| panic!("{}: {error}", self.program.display()))
    }
}

/// The `quorate` CLI, configured for a test cluster.
#[derive(Debug)]
pub struct Operator {
    environment: Environment,
}

impl Operator {
    /// Configures the CLI to call any node.
    ///
    /// # Panics
    /// If the cluster has no node.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Self {
        let nodes: Vec<&Member> = cluster.living_nodes().map(|(member, _)| member).collect();
        let mut environment = environment(cluster, &nodes[0].name);
        let endpoints = cluster
            .living_nodes()
            .map(|(_, addresses)| format!("http://{}", addresses.api));
        // This overrides the variable's earlier value.
        environment.push((
            "AWS_ENDPOINT_URL_ECS",
            endpoints.collect::<Vec<_>>().join(","),
        ));
        Self { environment }
    }

    /// Returns a copy with these environment variables added or changed.
    #[must_use]
    pub fn with(&self, variables: Environment) -> Self {
        Self {
            environment: [self.environment.clone(), variables].concat(),
        }
    }

    /// Runs a Python program of `tests/clients`, which must succeed, and gives what it printed.
    #[must_use]
    pub fn python(&self, program: &str, arguments: &[&str]) -> String {
        printed(
            program,
            python_command(self.environment.clone(), program, arguments).output(),
        )
    }

    /// Builds the command for a Python program in `tests/clients`, without starting it.
    #[must_use]
    pub fn python_command(&self, program: &str, arguments: &[&str]) -> Command {
        python_command(self.environment.clone(), program, arguments)
    }

    /// Builds a `quorate ...` command, without starting it.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(quorate_binary());
        command
            .args(arguments)
            .envs(self.environment.iter().cloned());
        command
    }

    /// Runs `quorate ...`, and gives its exit code and what it printed: standard output, standard error.
    ///
    /// # Panics
    /// If it cannot be run, or ends by a signal.
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        let output = self.command(arguments).output();
        let output = output.unwrap_or_else(|error| panic!("quorate {arguments:?}: {error}"));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let code = output.status.code().expect("it ends by itself");
        (code, text(&output.stdout), text(&output.stderr))
    }

    /// Runs `quorate ...`, which must succeed, and gives what it printed.
    ///
    /// # Panics
    /// If it does not.
    #[must_use]
    pub fn ok(&self, arguments: &[&str]) -> String {
        let (code, printed, said) = self.run(arguments);
        assert_eq!(code, 0, "quorate {arguments:?}: {said}{printed}");
        printed
    }

    /// The warnings that `quorate status` prints. A filling disk is left out, because the disk belongs to the machine that runs the test.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.ok(&["status"])
            .lines()
            .filter(|line| line.contains("warning") && !line.contains("Disk filling"))
            .map(str::to_owned)
            .collect()
    }
}

/// A boto3 program that observes one node in the background until [`Self::finish`] is called.
#[derive(Debug)]
pub struct Watcher {
    program: String,
    process: Child,
}

impl Watcher {
    /// Starts `program` against `node` in the background.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(cluster: &Cluster, node: &str, program: &str, arguments: &[&str]) -> Self {
        let mut command = python_command(environment(cluster, node), program, arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let process = command.spawn();
        Self {
            program: program.to_owned(),
            process: process.unwrap_or_else(|error| panic!("python: {error}")),
        }
    }

    /// Ends its standard input, and gives what it printed.
    ///
    /// # Panics
    /// If it failed.
    #[must_use]
    pub fn finish(mut self) -> String {
        drop(self.process.stdin.take());
        printed(&self.program, self.process.wait_with_output())
    }
}

/// A proxy in front of one node that validates every response against the AWS API model.
#[derive(Debug)]
pub struct Judge {
    process: Child,
    printed: BufReader<ChildStdout>,
    endpoint: String,
    environment: Environment,
}

impl Judge {
    /// Starts the proxy in front of `node`.
    ///
    /// # Panics
    /// If it cannot be started, or the member is no node.
    #[must_use]
    pub fn before(cluster: &Cluster, node: &str) -> Self {
        let address = api(cluster, node);
        let mut command = python_command(Vec::new(), "judge.py", &[&address]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command
            .spawn()
            .unwrap_or_else(|error| panic!("python: {error}"));
        let mut printed = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut port = String::new();
        printed.read_line(&mut port).expect("the judge prints text");
        assert!(!port.is_empty(), "the judge has ended");
        let endpoint = format!("http://127.0.0.1:{}", port.trim());
        Self {
            process,
            printed,
            environment: environment_at(cluster, &endpoint),
            endpoint,
        }
    }

    /// Returns the environment variables that point AWS tools at the proxy.
    #[must_use]
    pub fn environment(&self) -> Environment {
        self.environment.clone()
    }

    /// Returns a client that calls the node through the proxy.
    ///
    /// # Panics
    /// Never: the environment has all that a client needs.
    #[must_use]
    pub fn ecs(&self) -> Ecs {
        let value = |name: &str| {
            let mut all = self.environment.iter();
            all.find(|(key, _)| *key == name)
                .map(|(_, value)| value.clone())
        };
        let config = ClientConfig::from_variables(value).expect("it names endpoint and keys");
        Ecs::new(Client::new(config).expect("the endpoint is an address"))
    }

    /// Runs a Python program of `tests/clients`, which must succeed, and gives what it printed.
    ///
    /// # Panics
    /// If it fails.
    #[must_use]
    pub fn python(&self, program: &str, arguments: &[&str]) -> String {
        let output = python_command(self.environment(), program, arguments).output();
        printed(program, output)
    }

    /// Runs any program as a user of the node.
    ///
    /// # Panics
    /// If it is not there.
    #[must_use]
    pub fn run(&self, program: &Path, arguments: &[&str]) -> Output {
        Command::new(program)
            .args(arguments)
            .envs(self.environment())
            .output()
            .unwrap_or_else(|error| panic!("{}: {error}", program.display()))
    }

    /// Stops the proxy, and returns the number of responses for each operation.
    ///
    /// # Panics
    /// If a response violated the model, or the proxy saw no response.
    pub fn finish(mut self) -> Value {
        drop(self.process.stdin.take());
        let mut text = String::new();
        self.printed
            .read_to_string(&mut text)
            .expect("the judge prints text");
        let status = self.process.wait().expect("it is our child");
        assert!(status.success(), "the judge failed: {text}");
        let mut said: Value = serde_json::from_str(&text).expect("the judge prints JSON");
        assert_eq!(
            said["wrong"],
            Value::Object(serde_json::Map::new()),
            "answers that are not as the model says, and how many"
        );
        let seen = said["seen"].take();
        assert!(
            seen.as_object().is_some_and(|seen| !seen.is_empty()),
            "the judge saw no answer"
        );
        seen
    }
}

impl Drop for Judge {
    fn drop(&mut self) {
        // The proxy exits when its standard input closes.
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

/// Runs a Python program of `tests/clients` against a node, without a [`Judge`], and gives what it printed.
///
/// # Panics
/// If it fails.
#[must_use]
pub fn python(cluster: &Cluster, node: &str, program: &str) -> String {
    printed(
        program,
        python_command(environment(cluster, node), program, &[]).output(),
    )
}

fn python_command(environment: Environment, program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(tool("QUORATE_PYTHON", "python3"));
    command
        .arg(client(program))
        .args(arguments)
        .envs(environment);
    command
}

/// A file of `tests/clients`.
#[must_use]
pub fn client(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("clients")
        .join(name)
}

fn printed(program: &str, output: io::Result<Output>) -> String {
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{program}: {printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    printed
}

/// Runs a program that must succeed, and gives what it printed.
///
/// # Panics
/// If it fails or is not there.
#[must_use]
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(
        output.status.success(),
        "{program} {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Environment variables that point AWS tools at an endpoint and override the user's own settings.
pub type Environment = Vec<(&'static str, String)>;

fn environment(cluster: &Cluster, node: &str) -> Environment {
    environment_at(cluster, &format!("http://{}", api(cluster, node)))
}

fn api(cluster: &Cluster, node: &str) -> String {
    let member = cluster.member(node).expect("the story names a member");
    let addresses = member.addresses.as_ref().expect("the member is a node");
    addresses.api.to_string()
}

fn environment_at(cluster: &Cluster, endpoint: &str) -> Environment {
    let keys = &cluster.identity().key_pair;
    vec![
        ("AWS_ENDPOINT_URL", endpoint.to_owned()),
        ("AWS_ENDPOINT_URL_ECS", endpoint.to_owned()),
        ("AWS_ENDPOINT_URL_STS", endpoint.to_owned()),
        ("AWS_ENDPOINT_URL_EC2", endpoint.to_owned()),
        ("AWS_ENDPOINT_URL_SSM", endpoint.to_owned()),
        ("AWS_DISABLE_HOST_PREFIX_INJECTION", "true".to_owned()),
        ("AWS_ENDPOINT_URL_SECRETS_MANAGER", endpoint.to_owned()),
        ("AWS_ACCESS_KEY_ID", keys.id.clone()),
        ("AWS_SECRET_ACCESS_KEY", keys.secret.clone()),
        ("AWS_DEFAULT_REGION", REGION.to_owned()),
        ("AWS_REGION", REGION.to_owned()),
        ("AWS_CONFIG_FILE", "/dev/null".to_owned()),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null".to_owned()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ("AWS_MAX_ATTEMPTS", "1".to_owned()),
        ("AWS_PAGER", String::new()),
        // Commands remember the nodes of a cluster there.
        ("HOME", cluster.directory().display().to_string()),
    ]
}

/// The program that `tests/run` has installed, else the one on the path.
#[must_use]
pub fn tool(variable: &str, name: &str) -> PathBuf {
    std::env::var_os(variable).map_or_else(|| PathBuf::from(name), PathBuf::from)
}
