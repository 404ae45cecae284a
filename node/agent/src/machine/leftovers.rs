//! Finds what an earlier installation, or the original of a clone, has left on this machine, for `quorate join` and `quorate doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::config::{Config, RuntimeChoice};
use crate::connection::identity::Identity;
use crate::connection::session::DUPLICATE_ADVICE;
use crate::network::dataplane;
use crate::runtime::{Docker, Runtime as _};

/// Returns a description and a suggested fix for each leftover. Changes nothing.
pub async fn leftovers(config: &Config) -> Vec<(String, String)> {
    let identity = Identity::peek(&config.data_dir);
    // Without the right to read the identity, everything would look foreign.
    if identity.is_none() && !rustix::process::geteuid().is_root() {
        return Vec::new();
    }
    let mut found = Vec::new();
    if let Some(identity) = identity.as_ref().filter(|it| it.duplicate().is_some()) {
        let what = format!(
            "this machine has a copy of the identity of {}, which belongs to another agent, so its agent runs nothing",
            identity.instance_id()
        );
        found.push((what, DUPLICATE_ADVICE.to_owned()));
    }
    for (pid, directory) in dataplane::processes() {
        let data_dir = directory.parent().unwrap_or(&directory);
        if fs::canonicalize(&config.data_dir).ok().as_deref() != Some(data_dir)
            && !has_agent(data_dir)
        {
            let what = format!(
                "process {pid} still serves the load balancers of the agent in {}, which does not run, and holds their ports",
                data_dir.display()
            );
            found.push((what, format!("if that agent will not return: kill {pid}")));
        }
    }
    if config.runtime != RuntimeChoice::Process
        && let Ok(docker) = Docker::connect(config).await
    {
        found.extend(in_engine(&docker, identity.as_ref()).await);
    }
    found
}

fn has_agent(data_dir: &Path) -> bool {
    fs::File::open(data_dir.join("lock")).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

async fn in_engine(docker: &Docker, identity: Option<&Identity>) -> Vec<(String, String)> {
    let own = identity.map(Identity::all).unwrap_or_default();
    let mut counts = BTreeMap::<String, (Vec<String>, usize)>::new();
    for (instance, container, is_running) in docker
        .containers_by_instance()
        .await
        .into_iter()
        .filter(|(id, ..)| !own.contains(id))
    {
        let (all, running) = counts.entry(instance).or_default();
        all.push(container);
        *running += usize::from(is_running);
    }
    let mut found = Vec::from_iter(counts.iter().map(|(instance, (all, running))| {
        (
            format!("Docker has containers of the instance {instance}, which this agent does not manage ({running} of {} are running)", all.len()),
            format!("if a second agent on this machine manages them, do nothing. Otherwise run: docker rm -f {}", all.join(" ")),
        )
    }));
    // Once the agent has registered, the cluster lists the volumes.
    if identity.is_none_or(|it| it.instance_id().is_empty()) {
        let copies = docker.volume_copies(&[]).await.unwrap_or_default();
        let names = Vec::from_iter(BTreeSet::from_iter(
            copies.into_iter().map(|it| it.runtime_name),
        ))
        .join(", ");
        found.extend((!names.is_empty()).then(|| {
            (
                format!("Docker has sticky volumes of an earlier instance: {names}"),
                "nothing deletes these volumes. Join this machine with a new token, if you have not done so. Then `quorate volume ls` shows them, `quorate volume use` chooses one, and `quorate volume delete` deletes one".to_owned(),
            )
        }));
    }
    found
}
