//! What this machine lets us do, found by trying it where nobody is hurt.

use std::process::Command;

use serde::Serialize;

use super::{limits, network};
use crate::cluster::{faketime, finish};

/// One way to inject something, and whether it works here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backend {
    /// What it injects.
    pub faults: &'static str,
    /// By what.
    pub by: &'static str,
    /// Nothing if it works, else why not and what would help.
    pub missing: Option<String>,
}

/// Tries every back end.
#[must_use]
pub fn examine() -> Vec<Backend> {
    let root = (!rustix::process::geteuid().is_root())
        .then(|| "only root may do this; run it with sudo".to_owned());
    let as_root = |trial: &dyn Fn() -> Option<String>| root.clone().or_else(trial);
    let namespaces = as_root(&|| {
        tried(
            &[
                "unshare", "--net", "--mount", "ip", "link", "add", "br0", "type", "bridge",
            ],
            "iproute2 and util-linux",
        )
    });
    let in_network = |words: &[&str], package: &str| {
        let words = [&["unshare", "--net"], words].concat();
        namespaces.clone().or_else(|| tried(&words, package))
    };
    let delay = examine_delay(in_network);
    let disks = namespaces
        .clone()
        .or_else(|| tried(&["losetup", "--find"], "util-linux"))
        .or_else(|| tried(&["mkfs.ext4", "-V"], "e2fsprogs"));
    let mut all = vec![
        backend("kill, pause, stop, upgrade", "signals", None),
        backend("stopped tasks, leadership", "the API", None),
        backend(
            "drained instances",
            "the API, which knows them by their machines",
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
            disks.or_else(|| tried(&["perl", "-e", "1"], "perl")),
        ),
        examine_strace(),
        backend(
            "wall clock",
            "libfaketime, on a machine of the node's own",
            namespaces.or_else(|| {
                let missing = faketime().is_none();
                missing.then(|| "libfaketime is not installed (Debian: faketime)".to_owned())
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
            "packets queued to a helper (no netem here)"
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
        tried(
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

/// Why these words cannot be run; nothing if they can.
fn tried(words: &[&str], package: &str) -> Option<String> {
    let error = finish(
        Command::new(words[0])
            .args(&words[1..])
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
    )
    .err()?;
    if error.kind() == std::io::ErrorKind::NotFound || error.to_string().contains("No such file") {
        return Some(format!("not installed (Debian: {package})"));
    }
    Some(error.to_string())
}
