//! The `volumes` benchmark compares a first backup with restic. It also measures the pause during a later backup, the outage
//! while a volume moves, and the agent's memory use.

use anyhow::Result;

use super::Options;
use super::figure::{Figure, conclude};

/// Runs the benchmark, and returns whether every goal is met.
pub async fn volumes(options: &Options) -> Result<bool> {
    let printed =
        crate::volumes::run("bench.py", if options.quick { "200" } else { "2000" }).await?;
    let [restic, directory, cluster, pause, outage, memory]: [f64; 6] =
        serde_json::from_str(&printed)?;
    let figures = [
        Figure::new("first backup: restic", restic, "s"),
        Figure::new(
            "first backup to a directory: over restic",
            directory / restic,
            "",
        )
        .at_most(1.5),
        Figure::new(
            "first backup to three nodes: over restic",
            cluster / restic,
            "",
        )
        .at_most(1.5),
        Figure::new("pause", pause, "s").at_most(5.0),
        Figure::new("outage of a move", outage, "s").at_most(5.0),
        Figure::new("memory growth of an agent", memory, "MiB").at_most(256.0),
    ];
    Ok(conclude("volumes", &figures, options))
}
