//! Installs Quorate and the test application on three machines, and runs operator commands on them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::ADDRESSES;
use super::machines::Machines;
use super::verdict::Tasks;
use crate::cluster::finish;
use crate::run::Stop;

pub(super) const LOST_AFTER_S: u64 = 20;
pub(super) const WEB: &str = "shop-web";
pub(super) const DATABASE: &str = "shop-db";
pub(super) const VOLUME: &str = "shop_data";
/// A service on Docker's bridge with a published port, which needs Docker's firewall chains.
pub(super) const BRIDGED: &str = "bridged";
/// Each service with its desired count.
pub(super) const SERVICES: [(&str, usize); 3] = [(WEB, 3), (DATABASE, 1), (BRIDGED, 3)];
const RECOVERY: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_secs(1);

macro_rules! files {
    ($($path:literal),*) => { [$(($path, include_str!(concat!("../../../", $path)))),*] };
}

/// The files that are copied to each machine in addition to the binary.
const FILES: [(&str, &str); 14] = files![
    "deploy/install",
    "deploy/node.toml",
    "deploy/agent.toml",
    "deploy/compose/compose.yaml",
    "deploy/scaling/namespaces",
    "deploy/host/NetworkManager.conf",
    "deploy/host/firewalld-service.xml",
    "deploy/host/networkd.network",
    "deploy/host/ufw-profiles",
    "deploy/systemd/quorate.sysusers",
    "deploy/systemd/quorate-server.service",
    "deploy/systemd/quorate-agent.service",
    "chaos/experiments/application/images.sh",
    "chaos/experiments/application/compose.yaml"
];

pub(super) struct Site {
    pub(super) machines: Machines,
    /// The machine on which the operator runs commands.
    pub(super) operator: &'static str,
    stop: Stop,
}

impl Site {
    /// Starts the machines. Nothing is installed yet.
    pub(super) fn start(stop: Stop) -> io::Result<Self> {
        let machines = Machines::start(&["--docker"], &ADDRESSES)?;
        Ok(Self {
            machines,
            operator: ADDRESSES[0],
            stop,
        })
    }

    /// Makes each machine a node and an agent, and deploys the application.
    pub(super) fn install(&self, binary: &Path) -> io::Result<()> {
        for address in ADDRESSES {
            let mut copy = self.machines.shell(address, "install /dev/stdin quorate")?;
            copy.stdin(File::open(binary)?).status()?;
            for (path, text) in FILES {
                self.write(address, path, text)?;
            }
            self.on(address, "bash chaos/experiments/application/images.sh; sh deploy/install server; sh deploy/install agent")?;
        }
        let timing = format!("--lost-after {LOST_AFTER_S}s --healthy-after 5s");
        let printed = self.on(ADDRESSES[0], &format!("quorate init {timing}"))?;
        let line = |role: &str| {
            let found = printed
                .lines()
                .find(|line| line.starts_with("quorate join") && line.contains(role));
            found.ok_or_else(|| {
                io::Error::other(format!("`quorate init` printed no join command: {printed}"))
            })
        };
        for address in &ADDRESSES[1..] {
            self.on(address, &format!("{} {timing}", line(".node.")?))?;
        }
        let key_file = "/var/lib/quorate/server/first-access-key";
        self.until("the first access key names all nodes", || {
            Ok(self
                .on(ADDRESSES[0], &format!("cat {key_file}"))?
                .contains(ADDRESSES[2]))
        })?;
        let key = self.on(ADDRESSES[0], &format!("cat {key_file}"))?;
        for address in ADDRESSES {
            self.on(address, line(".agent-")?)?;
            self.write(address, "access-key", &key)?;
        }
        self.until("three agents are connected", || {
            Ok(self.quorate("instance ls")?.matches(" yes ").count() == ADDRESSES.len())
        })?;
        self.quorate("up chaos/experiments/application/compose.yaml")?;
        let container = json!({"name": BRIDGED, "image": "busybox", "memory": 32, "command": ["httpd", "-f"], "stopTimeout": 2, "portMappings": [{"containerPort": 80}]});
        self.call(
            "RegisterTaskDefinition",
            &json!({"family": BRIDGED, "containerDefinitions": [container]}),
        )?;
        self.quorate(&format!(
            "service create {BRIDGED} --task-definition {BRIDGED} --desired-count 3"
        ))
        .map(drop)
    }

    fn call(&self, operation: &str, input: &Value) -> io::Result<()> {
        let script = format!(
            ". ./access-key; curl --silent --show-error --fail --cacert $AWS_CA_BUNDLE --aws-sigv4 aws:amz:$AWS_REGION:ecs \
             --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY --header 'Content-Type: application/x-amz-json-1.1' \
             --header 'X-Amz-Target: AmazonEC2ContainerServiceV20141113.{operation}' --data '{input}' $AWS_ENDPOINT_URL_ECS/"
        );
        self.on(self.operator, &script).map(drop)
    }

    fn write(&self, address: &str, path: &str, text: &str) -> io::Result<()> {
        self.on(
            address,
            &format!("install -D -m 600 /dev/stdin {path} <<'END-OF-FILE'\n{text}\nEND-OF-FILE"),
        )
        .map(drop)
    }

    /// Runs a shell script on a machine and returns its standard output.
    pub(super) fn on(&self, address: &str, script: &str) -> io::Result<String> {
        finish(&mut self.machines.shell(address, script)?)
    }

    /// Runs a `quorate` command on the operator's machine and returns its standard output.
    pub(super) fn quorate(&self, arguments: &str) -> io::Result<String> {
        self.on(
            self.operator,
            &format!(". ./access-key; quorate {arguments}"),
        )
    }

    /// The ids of a service's tasks that run on a machine.
    pub(super) fn running(&self, address: &str, family: &str) -> io::Result<Vec<String>> {
        let listed = self.listed(address, "")?.into_iter();
        Ok(listed
            .filter(|(of, _)| of == family)
            .map(|(_, task)| task)
            .collect())
    }

    /// Every task that has a container on any machine, running or not.
    pub(super) fn tasks(&self) -> io::Result<Tasks> {
        let each = ADDRESSES.map(|address| self.listed(address, "--all"));
        Ok(each
            .into_iter()
            .collect::<io::Result<Vec<_>>>()?
            .into_iter()
            .flatten()
            .collect())
    }

    fn listed(&self, address: &str, flags: &str) -> io::Result<Tasks> {
        let format = r#"{{.Label "com.amazonaws.ecs.task-definition-family"}} {{.Label "org.quorate.task-id"}}"#;
        let listed = self.on(address, &format!("docker ps {flags} --format '{format}'"))?;
        let pairs = listed.lines().filter_map(|line| line.split_once(' '));
        let pairs = pairs.filter(|(family, task)| !family.is_empty() && !task.is_empty());
        Ok(pairs
            .map(|(family, task)| (family.to_owned(), task.to_owned()))
            .collect())
    }

    /// The machine on which the database runs.
    pub(super) fn database(&self) -> io::Result<&'static str> {
        let runs_it = |address: &&str| {
            self.running(address, DATABASE)
                .is_ok_and(|tasks| !tasks.is_empty())
        };
        ADDRESSES
            .into_iter()
            .find(runs_it)
            .ok_or_else(|| io::Error::other("the database is not running on any machine"))
    }

    pub(super) fn rows(&self) -> io::Result<BTreeSet<u64>> {
        let script = "docker exec $(docker ps --quiet --filter label=org.quorate.container-name=db) redis-cli SMEMBERS rows";
        Ok(self
            .on(self.database()?, script)?
            .lines()
            .filter_map(|row| row.parse().ok())
            .collect())
    }

    /// Whether these machines together run exactly the desired count of a service.
    pub(super) fn runs_exactly(
        &self,
        machines: &[&str],
        (family, count): (&str, usize),
    ) -> io::Result<bool> {
        let counts = machines
            .iter()
            .map(|address| Ok(self.running(address, family)?.len()));
        Ok(counts.sum::<io::Result<usize>>()? == count)
    }

    /// Polls until `holds` returns true. Errors are retried, and a timeout reports the last error.
    pub(super) fn until(&self, what: &str, holds: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        let deadline = Instant::now() + RECOVERY;
        loop {
            let last = match holds() {
                Ok(true) => return Ok(()),
                Ok(false) => String::new(),
                Err(error) => format!(": {error}"),
            };
            if Instant::now() > deadline {
                return Err(io::Error::other(format!(
                    "timed out after {} s waiting until {what}{last}",
                    RECOVERY.as_secs()
                )));
            }
            self.wait_s(POLL.as_secs())?;
        }
    }

    pub(super) fn wait_s(&self, seconds: u64) -> io::Result<()> {
        for _ in 0..seconds {
            if self.stop.is_requested() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            sleep(POLL);
        }
        Ok(())
    }

    /// Saves each machine's systemd journal and the output of the status commands in `out`.
    pub(super) fn save_logs(&self, out: &Path, phase: &str) -> io::Result<()> {
        let shown =
            |result: io::Result<String>| result.unwrap_or_else(|error| format!("{error}\n"));
        for address in ADDRESSES {
            let journal = self.on(
                address,
                "journalctl --no-pager --output short-precise -u 'quorate*' -u docker",
            );
            fs::write(out.join(format!("{phase}-{address}.log")), shown(journal))?;
        }
        let commands = [
            "status",
            "instance ls",
            "task ls --status all",
            "volume ls",
            "lb ls",
        ];
        fs::write(
            out.join(format!("{phase}.txt")),
            commands.map(|it| shown(self.quorate(it))).join("\n"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::FILES;

    #[test]
    fn every_file_that_the_install_script_reads_is_copied() {
        let script = include_str!("../../../deploy/install");
        let words = script.split([' ', '\n']);
        let paths = Vec::from_iter(words.filter(|it| it.starts_with("deploy/")));
        assert!(!paths.is_empty());
        for path in paths {
            assert!(FILES.iter().any(|it| it.0 == path), "{path} is not copied");
        }
    }
}
