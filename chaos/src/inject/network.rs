//! Injects and measures network faults: partitions, latency, packet loss and bandwidth limits.
//!
//! All rules are installed in the targets' network namespaces and disappear with them. Packets are delayed with the kernel's
//! netem where possible, and otherwise with the helper process in [`super::delay`].

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;

use super::delay::{Delay, Tally, start_helper};
use super::{Direction, Fault};
use crate::cluster::{Cluster, ClusterError, Machine, failed_to, finish};

/// The token bucket settings of a bandwidth limit: the burst size, and how long a packet may be queued.
const BURST: &str = "burst 16kb latency 400ms";

/// The prefix of a fault's iptables chains. The suffix is `O` for outgoing packets and `I` for incoming packets.
pub(super) fn chain(id: u64) -> String {
    format!("CHAOS{id}")
}

/// Drops packets between a member and its peers.
pub(super) fn partition(
    cluster: &Cluster,
    id: u64,
    member: &str,
    peers: &[String],
    direction: Direction,
) -> Result<u64, ClusterError> {
    let peers = addresses(cluster, member, peers)?;
    let (out, incoming) = match direction {
        Direction::Both => (true, true),
        Direction::In => (false, true),
        Direction::Out => (true, false),
    };
    let rule = |wanted: bool, chain: char, side: &str| {
        let each = peers.iter().filter(move |_| wanted);
        each.map(|peer| format!("-A {}{chain} {side} {peer} -j DROP\n", self::chain(id)))
            .collect::<String>()
    };
    let rules = rule(out, 'O', "-d") + &rule(incoming, 'I', "-s");
    filter(cluster.machine(member)?, &chain(id), &rules)
        .map_err(failed_to(format!("partition {member}")))?;
    Ok(0)
}

/// Delays, drops or rate-limits the packets that a member sends to its peers.
pub(super) fn degrade_link(
    cluster: &Cluster,
    id: u64,
    member: &str,
    peers: &[String],
    fault: &Fault,
    helper_file: &Path,
) -> Result<u64, ClusterError> {
    let Fault::Link {
        latency_ms,
        jitter_ms,
        loss_percent,
        rate_kbit,
    } = *fault
    else {
        return Ok(0);
    };
    let machine = cluster.machine(member)?;
    let doing = || failed_to(format!("degrade the network link of {member}"));
    let shape = |words: &str| {
        let words: Vec<&str> = ["qdisc", "add", "dev", "eth0"]
            .into_iter()
            .chain(words.split(' '))
            .collect();
        machine.run("tc", &words).map(drop)
    };
    let delays_or_drops = latency_ms + jitter_ms + u64::from(loss_percent) > 0;
    let by_kernel = delays_or_drops && netem_works() && peers.is_empty();
    if by_kernel {
        shape(&format!(
            "root handle 1: netem delay {latency_ms}ms {jitter_ms}ms loss {loss_percent}%"
        ))
        .map_err(doing())?;
    }
    if rate_kbit > 0 {
        // netem can limit the rate too, but unlike tbf it does not count the packets that it throttled.
        let place = if by_kernel { "parent 1:1" } else { "root" };
        shape(&format!("{place} tbf rate {rate_kbit}kbit {BURST}")).map_err(doing())?;
    }
    if delays_or_drops && !by_kernel {
        let queue = u16::try_from(id % 65_536).unwrap_or_default();
        let delay = Delay {
            queue,
            latency_ms,
            jitter_ms,
            loss_percent,
            seed: id,
            report: helper_file.to_owned(),
        };
        start_helper(machine, &delay).map_err(doing())?;
        let rule = |peer: &String| {
            format!(
                "-A {}O -d {peer} -j NFQUEUE --queue-num {queue} --queue-bypass\n",
                chain(id)
            )
        };
        let rules: String = addresses(cluster, member, peers)?
            .iter()
            .map(rule)
            .collect();
        filter(machine, &chain(id), &rules).map_err(doing())?;
    }
    Ok(0)
}

/// How many packets the rules of a fault have dropped.
pub(super) fn dropped(cluster: &Cluster, id: u64, member: &str) -> Result<u64, ClusterError> {
    let machine = cluster.machine(member)?;
    let count = |side: char| {
        let text = machine.run(
            "iptables",
            &["-w", "-nvxL", &format!("{}{side}", chain(id))],
        )?;
        // Two lines of headings; the first column counts packets.
        let rules = text
            .lines()
            .skip(2)
            .filter_map(|line| line.split_ascii_whitespace().next()?.parse::<u64>().ok());
        io::Result::Ok(rules.sum::<u64>())
    };
    count('O')
        .and_then(|out| Ok(out + count('I')?))
        .map_err(failed_to(format!("count the dropped packets of {member}")))
}

/// Measures each requested effect of a link fault: delayed packets, lost packets, and rate limit hits.
pub(super) fn link_evidence(
    cluster: &Cluster,
    member: &str,
    fault: &Fault,
    helper_file: &Path,
) -> Result<Vec<(String, u64)>, ClusterError> {
    let Fault::Link {
        latency_ms,
        jitter_ms,
        loss_percent,
        rate_kbit,
    } = *fault
    else {
        return Ok(Vec::new());
    };
    let output = cluster
        .machine(member)?
        .run("tc", &["-s", "-j", "qdisc", "show", "dev", "eth0"])
        .map_err(failed_to(format!(
            "read the network queue statistics of {member}"
        )))?;
    let (delayed, lost) = match Tally::read(helper_file) {
        Some(tally) => (tally.delayed, tally.lost),
        None => (
            counter(&output, "netem", "packets"),
            counter(&output, "netem", "drops"),
        ),
    };
    let proofs = [
        (latency_ms + jitter_ms > 0, "packets delayed", delayed),
        (loss_percent > 0, "packets lost", lost),
        (
            rate_kbit > 0,
            "rate limit hits",
            counter(&output, "tbf", "overlimits"),
        ),
    ];
    let asked = proofs.into_iter().filter(|(is_asked, ..)| *is_asked);
    Ok(asked
        .map(|(_, measure, value)| (measure.to_owned(), value))
        .collect())
}

/// Reads one counter of the qdisc of the given kind from the JSON output of `tc -s -j qdisc show`.
fn counter(output: &str, kind: &str, figure: &str) -> u64 {
    let queues: Vec<serde_json::Value> = serde_json::from_str(output).unwrap_or_default();
    let queue = queues.iter().find(|queue| queue["kind"] == kind);
    queue
        .and_then(|queue| queue[figure].as_u64())
        .unwrap_or_default()
}

/// Removes a fault's iptables chains, if they exist.
pub(super) fn unfilter(machine: &Machine, chain: &str) -> io::Result<()> {
    if machine
        .run("iptables", &["-w", "-nL", &format!("{chain}O")])
        .is_err()
    {
        return Ok(());
    }
    let lines = format!(
        "-D OUTPUT -j {chain}O\n-D INPUT -j {chain}I\n-F {chain}O\n-F {chain}I\n-X {chain}O\n-X {chain}I\n"
    );
    restore(machine, &lines)
}

/// Removes any traffic shaping from a machine's interface.
pub(super) fn unshape(machine: &Machine) -> io::Result<()> {
    let shapes = machine.run("tc", &["qdisc", "show", "dev", "eth0", "root"])?;
    if ["netem", "tbf"].iter().any(|kind| shapes.contains(kind)) {
        machine.run("tc", &["qdisc", "del", "dev", "eth0", "root"])?;
    }
    Ok(())
}

/// Whether the kernel supports netem.
pub(super) fn netem_works() -> bool {
    static WORKS: OnceLock<bool> = OnceLock::new();
    *WORKS.get_or_init(|| {
        let mut trial = std::process::Command::new("unshare");
        finish(trial.args([
            "--net", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms",
        ]))
        .is_ok()
    })
}

/// Installs a fault's iptables chains and rules atomically.
fn filter(machine: &Machine, chain: &str, rules: &str) -> io::Result<()> {
    restore(
        machine,
        &format!(
            ":{chain}O - [0:0]\n:{chain}I - [0:0]\n{rules}-I OUTPUT -j {chain}O\n-I INPUT -j {chain}I\n"
        ),
    )
}

fn restore(machine: &Machine, lines: &str) -> io::Result<()> {
    let mut command = machine.command("iptables-restore");
    let mut child = command
        .args(["-w", "--noflush"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut input = child.stdin.take().expect("it is piped");
    input.write_all(format!("*filter\n{lines}COMMIT\n").as_bytes())?;
    drop(input);
    let ended = child.wait_with_output()?;
    if ended.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "iptables-restore: {}",
        String::from_utf8_lossy(&ended.stderr).trim()
    )))
}

/// The addresses of `peers`, or of all other members if `peers` is empty.
fn addresses(
    cluster: &Cluster,
    member: &str,
    peers: &[String],
) -> Result<Vec<String>, ClusterError> {
    let all = cluster.names();
    let peers = if peers.is_empty() { &all } else { peers };
    let others = peers.iter().filter(|peer| *peer != member);
    others
        .map(|peer| Ok(cluster.machine(peer)?.address.to_string()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qdisc_counters_are_parsed() {
        let output = r#"[{"kind":"netem","handle":"1:","root":true,"packets":70,"drops":4,"overlimits":0},
            {"kind":"tbf","handle":"8001:","parent":"1:1","packets":66,"drops":1,"overlimits":9}]"#;
        let figures = [("netem", "drops"), ("tbf", "overlimits"), ("htb", "drops")];
        assert_eq!(
            figures.map(|(kind, figure)| counter(output, kind, figure)),
            [4, 9, 0]
        );
        assert_eq!(counter("", "tbf", "overlimits"), 0);
    }
}
