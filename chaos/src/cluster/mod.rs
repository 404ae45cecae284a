//! A local cluster of real `quorate` processes, whose files are all in one directory.
//!
//! [`Cluster::launch`] starts a cluster and writes a state file, with which another process can [`Cluster::open`] it. Members
//! (nodes and agents) are killed, paused, resumed, stopped and started by name. These methods do not wait for the rest of the
//! cluster to react, because only the caller knows what to expect. Use [`Cluster::serving`] to wait until the cluster is ready.

mod directory;
mod error;
mod health;
mod join;
mod leftovers;
mod machine;
mod member;
mod options;
mod ports;
mod power;
mod process;
mod serving;

use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use quorate_client::{Client, ClientConfig};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

pub use error::ClusterError;
pub(crate) use error::failed_to;
pub use health::{Health, ask};
pub use leftovers::end_leftovers;
pub(crate) use leftovers::end_mentioning;
pub use machine::{CLIENTS, Machine, faketime};
pub(crate) use machine::{clock_environment, finish, zone};
pub use member::{Addresses, Identity, KeyPair, Member, Role};
pub use options::{ClusterOptions, Lifetime, Machines, REGION, Runtime};
pub use process::ProcessId;
pub use serving::AppliedState;
pub(crate) use serving::instances;

/// The file in a cluster's directory that describes its members and machines.
const STATE_FILE: &str = "cluster.json";

/// The file with the secret key that all nodes share.
const KEY_FILE: &str = "secret.key";

/// The pause between polls of a condition.
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// How long a member may take to exit. A node first closes its listeners, finishes its requests and fsyncs its data.
const STOP_LIMIT: Duration = Duration::from_secs(20);

/// The contents of the state file.
#[derive(Debug, Serialize, Deserialize)]
struct State {
    identity: Identity,
    members: Vec<Member>,
    #[serde(default)]
    machines: Vec<Machine>,
    #[serde(default)]
    runtime: Runtime,
}

/// A local cluster.
#[derive(Debug)]
pub struct Cluster {
    directory: PathBuf,
    state: State,
    lifetime: Lifetime,
    /// The member processes that this handle spawned and must reap, by member name.
    children: BTreeMap<String, Child>,
    /// The namespace holder processes that this handle spawned.
    holders: Vec<Child>,
}

impl Cluster {
    /// Creates a cluster and starts all its members. Does not wait for them to become ready.
    ///
    /// # Errors
    /// See [`ClusterError`]. On failure, the processes and files created so far are cleaned up.
    pub fn launch(options: &ClusterOptions) -> Result<Self, ClusterError> {
        fs::create_dir_all(&options.directory)
            .map_err(failed_to(format!("create {}", options.directory.display())))?;
        let directory =
            fs::canonicalize(&options.directory).map_err(failed_to("resolve the directory"))?;
        directory::must_be_empty(&directory)?;
        directory::write_key_file(&directory.join(KEY_FILE))
            .map_err(failed_to("write the key file"))?;
        let options = ClusterOptions {
            directory: directory.clone(),
            ..options.clone()
        };
        let mut cluster = Self {
            directory,
            state: State {
                identity: identity(),
                members: Vec::new(),
                machines: Vec::new(),
                runtime: options.runtime,
            },
            lifetime: options.lifetime,
            children: BTreeMap::new(),
            holders: Vec::new(),
        };
        match cluster.begin(&options) {
            Ok(()) => Ok(cluster),
            Err(error) => {
                // Report the original error, not a cleanup error. The directory was empty before, so it is safe to delete. Keep
                // it if any process survived, because a later cleanup needs its files to find that process.
                if cluster.down().is_ok() {
                    let _ = fs::remove_dir_all(&cluster.directory);
                }
                Err(error)
            }
        }
    }

    fn begin(&mut self, options: &ClusterOptions) -> Result<(), ClusterError> {
        let names = member::names(options);
        self.state.machines = machine::build(options, &names, &mut self.holders)?;
        let addresses = if options.machines.is_some() {
            member::on_machines(&self.state.machines, options.nodes)
        } else {
            let ports = ports::free(options.nodes * 3).map_err(failed_to("find free ports"))?;
            member::on_loopback(&ports)
        };
        let State {
            identity, machines, ..
        } = &self.state;
        self.state.members = member::build_members(options, identity, &addresses, machines);
        names.iter().try_for_each(|name| self.start(name))
    }

    /// Opens an existing cluster. Dropping this handle leaves the cluster running.
    ///
    /// # Errors
    /// [`ClusterError::Missing`] if there is no state file, or [`ClusterError::System`] if it cannot be read.
    pub fn open(directory: &Path) -> Result<Self, ClusterError> {
        // The cluster's processes are identified by the canonical path of its directory.
        let real = fs::canonicalize(directory);
        let read = real.and_then(|real| Ok((fs::read(real.join(STATE_FILE))?, real)));
        let (text, directory) = match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(ClusterError::Missing {
                    directory: directory.to_owned(),
                });
            }
            result => result.map_err(failed_to("read the state file"))?,
        };
        let state = serde_json::from_slice(&text)
            .map_err(io::Error::from)
            .map_err(failed_to("parse the state file"))?;
        Ok(Self {
            directory,
            state,
            lifetime: Lifetime::Detached,
            children: BTreeMap::new(),
            holders: Vec::new(),
        })
    }

    /// The canonical path of the cluster's directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The cluster's account and access key.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.state.identity
    }

    /// The agents' container runtime.
    #[must_use]
    pub fn runtime(&self) -> Runtime {
        self.state.runtime
    }

    /// All members: nodes first, then agents.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.state.members
    }

    /// The names of all members: nodes first, then agents.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.state
            .members
            .iter()
            .map(|member| member.name.clone())
            .collect()
    }

    /// Looks up a member by name.
    ///
    /// # Errors
    /// [`ClusterError::Unknown`].
    pub fn member(&self, name: &str) -> Result<&Member, ClusterError> {
        let known = || self.names().join(", ");
        let unknown = || ClusterError::Unknown {
            name: name.to_owned(),
            known: known(),
        };
        self.state
            .members
            .iter()
            .find(|member| member.name == name)
            .ok_or_else(unknown)
    }

    /// The nodes that are running or paused, with their addresses.
    pub fn living_nodes(&self) -> impl Iterator<Item = (&Member, &Addresses)> {
        self.state
            .members
            .iter()
            .filter(|member| member.is_alive())
            .filter_map(|member| Some((member, member.addresses.as_ref()?)))
    }

    /// The running task processes of all agents that use the process runtime.
    #[must_use]
    pub fn task_processes(&self) -> Vec<ProcessId> {
        process::tasks_under(&self.directory, &process::mentioning(&self.directory))
    }

    /// The running task processes of one agent that uses the process runtime.
    ///
    /// # Errors
    /// [`ClusterError::Unknown`].
    pub fn task_processes_of(&self, agent: &str) -> Result<Vec<ProcessId>, ClusterError> {
        let folder = self.member(agent)?.data_dir(&self.directory);
        Ok(process::tasks_under(&folder, &process::mentioning(&folder)))
    }

    /// Starts a member that is down.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn start(&mut self, name: &str) -> Result<(), ClusterError> {
        let mut invocation = self
            .in_condition(name, "down", "started")?
            .invocation
            .clone();
        let mut prefix = Vec::new();
        if let Ok(machine) = self.machine(name) {
            prefix.extend(machine.prefix());
            if let Some(clock) = &machine.clock {
                let environment =
                    clock_environment(clock).map_err(failed_to(format!("give {name} a clock")))?;
                invocation.environment.extend(environment);
            }
        }
        let child = invocation
            .spawn(self.lifetime, &prefix)
            .map_err(failed_to(format!("start {name}")))?;
        let process = ProcessId::of(child.id());
        if let Some(mut former) = self.children.insert(name.to_owned(), child) {
            // The previous process has already exited, so this does not block.
            let _ = former.wait();
        }
        if let Some(member) = self
            .state
            .members
            .iter_mut()
            .find(|member| member.name == name)
        {
            member.process = process;
        }
        self.save()
    }

    /// Changes a member's binary. The change takes effect at the member's next start.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn install(&mut self, name: &str, binary: &Path) -> Result<(), ClusterError> {
        self.member(name)?;
        let members = self.state.members.iter_mut();
        for member in members.filter(|member| member.name == name) {
            binary.clone_into(&mut member.invocation.program);
        }
        self.save()
    }

    /// Kills a member with SIGKILL and waits until its process has exited.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn kill(&mut self, name: &str) -> Result<(), ClusterError> {
        if self.member(name)?.condition() == "down" {
            self.in_condition(name, "running", "killed")?;
        }
        self.signal(name, Signal::KILL)?;
        self.wait_for_exit(name, STOP_LIMIT)
    }

    /// Kills an agent and all its task processes with SIGKILL, as a power failure would. Docker containers keep running.
    ///
    /// # Errors
    /// [`ClusterError::LeftBehind`] if a process survives. See [`ClusterError`] for other errors.
    pub fn kill_machine(&mut self, agent: &str) -> Result<(), ClusterError> {
        self.kill(agent)?;
        let folder = self.member(agent)?.data_dir(&self.directory);
        match leftovers::end_machine(&folder) {
            0 => Ok(()),
            left => Err(ClusterError::LeftBehind {
                what: format!("{left} processes of {agent}"),
            }),
        }
    }

    /// Stops a member gracefully with SIGTERM and waits until it has exited.
    ///
    /// # Errors
    /// [`ClusterError::NotServing`] if the member does not exit in time. See [`ClusterError`] for other errors.
    pub fn stop(&mut self, name: &str) -> Result<(), ClusterError> {
        self.in_condition(name, "running", "stopped")?;
        self.signal(name, Signal::TERM)?;
        self.wait_for_exit(name, STOP_LIMIT)
    }

    /// Pauses a member with SIGSTOP. Its sockets stay open.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn pause(&mut self, name: &str) -> Result<(), ClusterError> {
        self.in_condition(name, "running", "paused")?;
        self.signal(name, Signal::STOP)
    }

    /// Resumes a paused member with SIGCONT.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn resume(&mut self, name: &str) -> Result<(), ClusterError> {
        self.in_condition(name, "paused", "resumed")?;
        self.signal(name, Signal::CONT)
    }

    /// Kills a member if it is alive, and starts it again.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn restart(&mut self, name: &str) -> Result<(), ClusterError> {
        if self.member(name)?.is_alive() {
            self.kill(name)?;
        }
        self.start(name)
    }

    /// Waits for a member that was started through this handle to exit. Returns its exit code, or `None` if a signal killed it.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn exit_code(&mut self, name: &str) -> Result<Option<i32>, ClusterError> {
        let not_ours = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                "it was not started through this handle",
            )
        };
        let child = self.children.get_mut(name).ok_or_else(not_ours);
        let status = child
            .and_then(Child::wait)
            .map_err(failed_to(format!("wait for {name}")))?;
        Ok(status.code())
    }

    /// Kills all members and their tasks, and removes the state file. Data and logs are kept.
    ///
    /// # Errors
    /// [`ClusterError::LeftBehind`] lists the processes and containers that survived.
    pub fn down(&mut self) -> Result<(), ClusterError> {
        let mut left = Vec::new();
        // Kill the agents first, so that they cannot start new tasks.
        for name in self.names().into_iter().rev() {
            if self.member(&name)?.is_alive() && self.kill(&name).is_err() {
                left.push(name);
            }
        }
        self.end_machines();
        let processes = leftovers::end_processes(&self.directory);
        if processes > 0 {
            left.push(format!("{processes} task processes"));
        }
        if let Err(error) = leftovers::end_containers(&self.state.identity.account) {
            left.push(format!("containers ({error})"));
        }
        if !left.is_empty() {
            return Err(ClusterError::LeftBehind {
                what: left.join(", "),
            });
        }
        match fs::remove_file(self.directory.join(STATE_FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed_to("remove the state file")(error))
            }
            _ => Ok(()),
        }
    }

    /// Creates an API client whose endpoints are the named nodes.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn client(&self, nodes: &[&str], timeout: Duration) -> Result<Client, ClusterError> {
        let endpoint = |name: &&str| {
            let member = self.member(name)?;
            let not_a_node = || ClusterError::Unknown {
                name: member.name.clone(),
                known: "nodes only".to_owned(),
            };
            Ok(format!(
                "http://{}",
                member.addresses.as_ref().ok_or_else(not_a_node)?.api
            ))
        };
        let endpoints = nodes
            .iter()
            .map(endpoint)
            .collect::<Result<Vec<_>, ClusterError>>()?;
        let keys = self.state.identity.key_pair.clone();
        let config = ClientConfig {
            endpoints,
            region: REGION.to_owned(),
            access_key_id: keys.id,
            secret_access_key: keys.secret,
            session_token: None,
            timeout,
        };
        Ok(Client::new(config)?)
    }

    /// The environment variables that point AWS tools at a live node of the cluster.
    #[must_use]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let keys = &self.state.identity.key_pair;
        let mut variables = vec![
            ("AWS_ACCESS_KEY_ID", keys.id.clone()),
            ("AWS_SECRET_ACCESS_KEY", keys.secret.clone()),
            ("AWS_REGION", REGION.to_owned()),
            ("AWS_DEFAULT_REGION", REGION.to_owned()),
        ];
        if let Some((_, addresses)) = self.living_nodes().next() {
            let endpoint = format!("http://{}", addresses.api);
            variables.extend([
                ("AWS_ENDPOINT_URL_ECS", endpoint.clone()),
                ("AWS_ENDPOINT_URL_STS", endpoint),
            ]);
        }
        variables
    }

    fn in_condition(
        &self,
        name: &str,
        needed: &'static str,
        wanted: &'static str,
    ) -> Result<&Member, ClusterError> {
        let member = self.member(name)?;
        let condition = member.condition();
        if condition == needed {
            return Ok(member);
        }
        Err(ClusterError::Condition {
            name: name.to_owned(),
            condition,
            wanted,
        })
    }

    fn signal(&self, name: &str, signal: Signal) -> Result<(), ClusterError> {
        let nobody = || io::Error::new(io::ErrorKind::NotFound, "it was never started");
        let process = self.member(name)?.process.ok_or_else(nobody);
        process
            .and_then(|process| process.signal(signal))
            .map_err(failed_to(format!("signal {name}")))
    }

    /// Waits until a member's process has exited, and reaps it if this handle spawned it.
    fn wait_for_exit(&mut self, name: &str, limit: Duration) -> Result<(), ClusterError> {
        let deadline = std::time::Instant::now() + limit;
        while self.member(name)?.is_alive() {
            if std::time::Instant::now() >= deadline {
                return Err(ClusterError::NotServing {
                    what: format!("{name} did not exit within {limit:?}"),
                });
            }
            std::thread::sleep(POLL_PAUSE);
        }
        match self.children.remove(name) {
            Some(mut child) => child
                .wait()
                .map(drop)
                .map_err(failed_to(format!("wait for {name}"))),
            None => Ok(()),
        }
    }

    /// Replaces the state file atomically.
    fn save(&self) -> Result<(), ClusterError> {
        let text = serde_json::to_vec_pretty(&self.state)
            .expect("the state holds strings and numbers only");
        let path = self.directory.join(STATE_FILE);
        let draft = path.with_extension("draft");
        fs::write(&draft, text)
            .and_then(|()| fs::rename(&draft, &path))
            .map_err(failed_to("write the state file"))
    }
}

/// Shuts the cluster down if its lifetime is [`Lifetime::WithParent`].
impl Drop for Cluster {
    fn drop(&mut self) {
        if self.lifetime == Lifetime::WithParent
            && let Err(error) = self.down()
        {
            tracing::error!(%error, "cannot shut down the test cluster");
        }
        let mut children: Vec<Child> = std::mem::take(&mut self.children).into_values().collect();
        children.append(&mut self.holders);
        if children.is_empty() {
            return;
        }
        // Another handle may kill these children later. Unless they are reaped, a long soak accumulates thousands of zombies. The
        // reaper thread exits after the last child, or with this process.
        let reap = move || {
            for mut child in children {
                let _ = child.wait();
            }
        };
        let _ = std::thread::Builder::new().spawn(reap);
    }
}

/// Generates a random account and access key for a new cluster.
fn identity() -> Identity {
    let random = || RandomState::new().hash_one(std::process::id());
    let account = format!("{:012}", random() % 1_000_000_000_000);
    let key_pair = KeyPair {
        id: format!("AKIA{:016X}", random()),
        secret: format!("{:016x}{:016x}", random(), random()),
    };
    Identity { account, key_pair }
}
