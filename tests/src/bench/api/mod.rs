//! The `api` benchmark compares signed API calls with moto, a popular ECS emulator, and linearizable task reads with etcd's reads.
//!
//! moto and Quorate each hold 3,000 running tasks and a service. Neither runs containers: Quorate's agents use the fake runtime
//! in `fleet`. Their reports are replicated as usual.

pub(super) mod calls;
mod moto;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};

use self::calls::{Call, Caller};
use self::moto::Moto;
use super::Options;
use super::pairs::{Figure, Measure, Pairs, Side};
use super::report::Goal;
use super::steady::Arena;
use super::target::{Api, Operation};
use crate::fleet::Fleet;

/// The number of concurrent clients at which the goals apply.
pub(super) const CLIENTS: usize = 16;

/// Instances that the tasks are spread over.
pub(super) const INSTANCES: usize = 200;

/// The number of connections that etcd's clients share.
const CONNECTIONS: usize = 16;

const CALL_LIMIT: Duration = Duration::from_secs(30);

/// The calls compared with moto, each with the multiple of moto's rate that Quorate must reach.
const BESIDE_MOTO: [(Call, f64); 3] = [
    (Call::DescribeServices, 20.0),
    (Call::ListTasks, 100.0),
    (Call::RunTask, 10.0),
];

/// Runs the benchmark, and returns whether every goal is met.
///
/// # Errors
/// If Quorate, moto or etcd does not become ready.
pub async fn api(options: &Options) -> Result<bool> {
    let arena = Arena::start(options).await?;
    arena.fill().await?;
    let moto = Moto::start().await?;
    let fleet = Fleet::join(&arena.quorate, INSTANCES)?;
    let theirs = Caller::prepared(moto.clients(CLIENTS)?)
        .await
        .context("fill moto")?;
    let (nodes, members) = arena.leaders_last().await?;
    let api = Api::of(&arena.quorate, &nodes, CONNECTIONS, CALL_LIMIT)?;
    let ours = Caller::prepared(api.clients)
        .await
        .context("fill quorate")?;
    ours.at_rest().await;
    if !options.json {
        println!(
            "{}; moto {}, one process",
            arena.describe().await?,
            moto.version()
        );
    }
    let (moto_pids, etcd_pids) = ([moto.pid()], arena.etcd.pids());
    let quorate_pids = arena.quorate_pids();
    let mut pairs = Pairs::new(options);
    // Before RunTask, which adds tasks as long as it is measured.
    let etcd = arena.etcd_target(&members, CONNECTIONS)?;
    for clients in [1, 64] {
        let theirs = Side {
            name: etcd.name(),
            asked: etcd.asked(Operation::Read),
            pids: &etcd_pids,
        };
        let ours = ours_of(&ours, Call::DescribeTasks, &quorate_pids);
        let measure = measure_of(Call::DescribeTasks, clients);
        pairs.take(&measure, &theirs, &ours).await;
    }
    for (call, _) in BESIDE_MOTO {
        let theirs = Side {
            name: "moto",
            asked: Arc::new(theirs.asked(call)),
            pids: &moto_pids,
        };
        let ours = ours_of(&ours, call, &quorate_pids);
        pairs.take(&measure_of(call, CLIENTS), &theirs, &ours).await;
    }
    fleet.check()?;
    let goals = goals(&pairs);
    Ok(pairs.finish("api", &goals))
}

fn ours_of<'a>(caller: &Caller, call: Call, pids: &'a [u32]) -> Side<'a, calls::Asked> {
    Side {
        name: "quorate",
        asked: Arc::new(caller.asked(call)),
        pids,
    }
}

fn measure_of(call: Call, clients: usize) -> Measure {
    Measure {
        name: call.name(),
        clients,
    }
}

fn goals(pairs: &Pairs<'_>) -> Vec<Goal> {
    let beside_etcd = [1, 64].map(|clients| Goal {
        id: "G4",
        measure: format!("linearizable DescribeTasks/s, clients: {clients}"),
        peer: "etcd",
        ratio: pairs.ratio(&measure_of(Call::DescribeTasks, clients), Figure::PerSecond),
        must: 1.0,
        greater_is_better: true,
    });
    let beside_moto = BESIDE_MOTO.map(|(call, must)| Goal {
        id: "G17",
        measure: format!("{}/s at {CLIENTS} clients", call.name()),
        peer: "moto",
        ratio: pairs.ratio(&measure_of(call, CLIENTS), Figure::PerSecond),
        must,
        greater_is_better: true,
    });
    beside_etcd.into_iter().chain(beside_moto).collect()
}
