//! Samples the resident memory of each node once a second.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_chaos::cluster::Cluster;
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The nodes, and their samples since the last `take`.
pub(super) struct Memory {
    nodes: Vec<Node>,
    looks: Vec<Vec<f64>>,
}

struct Node {
    name: String,
    pid: i32,
    /// The peak number of file-backed pages. The kernel may evict unused pages of the binary, which would hide growth.
    file_pages: u64,
}

impl Memory {
    pub(super) fn of(cluster: &Cluster) -> Result<Self> {
        let nodes = cluster.living_nodes().map(|(member, _)| {
            let process = member.process.context("a node has a process")?;
            Ok(Node {
                name: member.name.clone(),
                pid: process.pid,
                file_pages: 0,
            })
        });
        Ok(Self {
            nodes: nodes.collect::<Result<_>>()?,
            looks: Vec::new(),
        })
    }

    /// Takes samples until `until`. Fails if a node has exited.
    pub(super) async fn watch(&mut self, until: Instant) -> Result<()> {
        while Instant::now() + LOOK_EVERY <= until {
            sleep(LOOK_EVERY).await;
            let look = self
                .nodes
                .iter_mut()
                .map(|node| resident_mib(node).with_context(|| format!("look at {}", node.name)));
            self.looks.push(look.collect::<Result<_>>()?);
        }
        Ok(())
    }

    /// Returns each node's mean memory in MiB since the last call. A single sample could be skewed by a snapshot or by the allocator.
    pub(super) fn take(&mut self) -> Vec<(String, f64)> {
        let looks = std::mem::take(&mut self.looks);
        let mean = |at: usize| looks.iter().map(|look| look[at]).sum::<f64>() / looks.len() as f64;
        let nodes = self.nodes.iter().enumerate();
        nodes
            .map(|(at, node)| (node.name.clone(), mean(at)))
            .collect()
    }
}

fn resident_mib(node: &mut Node) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{}/statm", node.pid))?;
    let mut fields = text.split_ascii_whitespace().skip(1).map(str::parse::<u64>);
    let resident = fields.next().context("statm has a second field")??;
    let of_files = fields.next().context("statm has a third field")??;
    ensure!(resident > 0, "it has ended");
    node.file_pages = node.file_pages.max(of_files);
    let pages = resident - of_files + node.file_pages;
    Ok((pages * rustix::param::page_size() as u64) as f64 / f64::from(1 << 20))
}
