//! Detects which faults can be injected on this host, using harmless trial commands.

use std::process::Command;

use serde::Serialize;

use super::{limits, network};
use crate::cluster::{faketime, finish};

/// A fault injection mechanism and its availability on this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backend {
    /// The faults that the mechanism injects.
    pub faults: &'static str,
    /// The name of the mechanism.
    pub by: &'static str,
    /// Why the mechanism is unavailable and how to fix that. `None` if it works.
    pub missing: Option<String>,
}

/// Tests every backend.
#[must_use]
pub fn examine() -> Vec<Backend> {
    let root = (!rustix::process::geteuid().is_root())
        .then(|| "these faults need root; run the command with sudo".to_owned());
    let as_root = |trial: &dyn Fn() -> Option<String>| root.clone().or_else(trial);
    let namespaces = as_root(&|| {
        try_command(
            &[
                "unshare", "--net", "--mount", "ip", "link", "add", "br0", "type", "bridge",
            ],
            "iproute2 and util-linux",
        )
    });
    let in_network = |words: &[&str], package: &str| {
        let words = [&["unshare", "--net"], words].concat();
        namespaces.clone().or_else(|| try_command(&words, package))
    };
    let delay = examine_delay(in_network);
    let disks = namespaces
        .clone()
        .or_else(|| try_command(&["losetup", "--find"], "util-linux"))
        .or_else(|| try_command(&["mkfs.ext4", "-V"], "e2fsprogs"));
    let mut all = vec![
        backend("kill, pause, stop, upgrade", "signals", None),
        backend("stopped tasks, leadership", "the API", None),
        backend(
            "drained instances",
            "the API, with a separate address for each instance",
            namespaces.clone(),
        ),
        backend(
            "partitions, both ways and one way",
            "iptables in network namespaces",
            in_network(&["iptables", "-A", "INPUT", "-j", "DROP"], "iptables"),
        ),
        delay,
        examine_bandwidth(in_network),
        backend(
            "full disk, slow disk, power cut",
            "ext4 on a loop device",
            disks.or_else(|| try_command(&["perl", "-e", "1"], "perl")),
        ),
        examine_strace(),
        backend(
            "wall clock",
            "libfaketime, with a separate machine for each node",
            namespaces.or_else(|| {
                let missing = faketime().is_none();
                missing.then(|| {
                    "libfaketime is not installed; install the Debian package faketime".to_owned()
                })
            }),
        ),
    ];
    let cgroups = if limits::is_v2() {
        "cgroups, version 2"
    } else {
        "cgroups, version 1"
    };
    let limits = limits::examine().into_iter();
    all.extend(limits.map(|(faults, missing)| backend(faults, cgroups, root.clone().or(missing))));
    all
}

fn backend(faults: &'static str, by: &'static str, missing: Option<String>) -> Backend {
    Backend {
        faults,
        by,
        missing,
    }
}

/// Tries to delay packets. `in_network` tries a command in a new network namespace.
fn examine_delay(in_network: impl Fn(&[&str], &str) -> Option<String>) -> Backend {
    let netem = network::netem_works();
    let delay = if netem {
        None
    } else {
        in_network(
            &[
                "iptables",
                "-A",
                "OUTPUT",
                "-j",
                "NFQUEUE",
                "--queue-num",
                "1",
                "--queue-bypass",
            ],
            "iptables",
        )
    };
    backend(
        "latency, jitter, loss",
        if netem {
            "netem"
        } else {
            "an NFQUEUE helper (netem is unavailable)"
        },
        delay,
    )
}

/// Tries to limit bandwidth. `in_network` tries a command in a new network namespace.
fn examine_bandwidth(in_network: impl Fn(&[&str], &str) -> Option<String>) -> Backend {
    backend(
        "bandwidth",
        "tc tbf",
        in_network(
            &[
                "tc", "qdisc", "add", "dev", "lo", "root", "tbf", "rate", "1mbit", "burst", "8kb",
                "latency", "9ms",
            ],
            "iproute2",
        ),
    )
}

fn examine_strace() -> Backend {
    backend(
        "I/O errors, slow fsync",
        "strace",
        try_command(
            &[
                "strace",
                "-e",
                "inject=fsync:error=EIO",
                "-o",
                "/dev/null",
                "true",
            ],
            "strace",
        ),
    )
}

/// Runs a trial command. Returns why it failed, or `None` if it succeeded.
fn try_command(words: &[&str], package: &str) -> Option<String> {
    let error = finish(
        Command::new(words[0])
            .args(&words[1..])
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
    )
    .err()?;
    if error.kind() == std::io::ErrorKind::NotFound || error.to_string().contains("No such file") {
        return Some(format!(
            "a required program is missing; on Debian, install {package}"
        ));
    }
    Some(error.to_string())
}
