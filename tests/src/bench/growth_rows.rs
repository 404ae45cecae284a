//! The rows of the `growth` benchmark that API calls alone cannot create: backups at a destination, and WireGuard peers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::Cluster;
use quorate_client::Client;
use quorate_services::keychain::Keychain;
use quorate_services::volumes::ownership::{Descriptor, RepositoryId};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::fleet::Fleet;
use crate::harness::eventually;

const BACKUPS_PER_VOLUME: usize = 20;
const LIMIT: Duration = Duration::from_secs(600);

/// Writes the snapshots of `count` backups into a new directory, and waits until the cluster lists them. The volumes are named
/// `v0`, `v1` and so on. The backups have no data, because a listing reads only the snapshots.
pub(super) async fn add_backups(
    cluster: &Cluster,
    client: &Client,
    directory: &Path,
    count: usize,
) -> Result<()> {
    let keychain = Keychain::load(&cluster.directory().join("secret.key"))?;
    let volumes = count / BACKUPS_PER_VOLUME;
    for number in 0..volumes {
        write_repository(directory, &keychain, number)?;
    }
    client.call("CreateCluster", json!({})).await?;
    let destination = json!({"name": "share", "url": directory});
    client
        .call_quorate("PutBackupDestination", destination)
        .await?;
    eventually("all volumes are listed", LIMIT, || async {
        let described = client.call_quorate("DescribeVolumeBackups", json!({}));
        let listed = described.await.ok()?["volumes"].as_array()?.len();
        (listed == volumes).then_some(())
    })
    .await;
    Ok(())
}

fn write_repository(directory: &Path, keychain: &Keychain, number: usize) -> Result<()> {
    let descriptor = Descriptor {
        volume: format!("default/v{number}"),
        origin: "00000000".to_owned(),
        id: RepositoryId {
            seed: format!("{number:012x}"),
            key: keychain.fingerprint().to_owned(),
            ..RepositoryId::default()
        },
    };
    let password = descriptor.password(keychain).context("no password")?;
    let folder = directory.join(descriptor.path());
    let snapshots = folder.join("snapshots");
    fs::create_dir_all(&snapshots)?;
    fs::write(
        folder.join(Descriptor::FILE),
        serde_json::to_vec(&descriptor)?,
    )?;
    for day in 1..=BACKUPS_PER_VOLUME {
        let snapshot = json!({
            "time": format!("2026-01-{day:02}T00:00:00Z"),
            "tree": "1".repeat(64),
            "paths": ["/volume"],
            "tags": [format!("{number:08x}{day:04x}")],
        });
        let file = quorate_volumes::encrypt(&password, &serde_json::to_vec(&snapshot)?)?;
        fs::write(snapshots.join(hex::encode(Sha256::digest(&file))), file)?;
    }
    Ok(())
}

/// Encrypts the task network, and starts `count` agents on it. Returns the agents and the id of one instance.
pub(super) async fn add_peers(
    cluster: &Cluster,
    client: &Client,
    count: usize,
) -> Result<(Fleet, String)> {
    client
        .call_quorate("ConfigureNetwork", json!({"encrypted": true}))
        .await?;
    let fleet = Fleet::join_task_network(cluster, count)?;
    fleet.joined(client).await;
    let network = client.call_quorate("DescribeNetwork", json!({})).await?;
    let instances = network["instances"].as_array().context("no instances")?;
    for instance in instances {
        ensure!(
            instance["hasWireguard"] == true && instance["subnet"].is_string(),
            "an instance is not a WireGuard peer: {instance}"
        );
    }
    let id = instances[0]["instanceId"].as_str().context("no id")?;
    Ok((fleet, id.to_owned()))
}
