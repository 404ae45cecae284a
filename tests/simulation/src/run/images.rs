//! I28: a majority of the disks has every blob of an image that was acknowledged and not deleted, and no lifecycle rule expires an image in use.
//!
//! Clients push and delete images of a few layers, so the same digest is often pushed while it is being collected. At the end an older backup is
//! restored beside a node's newer blobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use quorate_blobstore::sha256;
use quorate_core::State;
use quorate_server::gateway::CallContext;
use quorate_server::registry::{Body, Registry};
use quorate_services::Caller;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::time::sleep;

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::nodes::registry::{TIMING, has_blob};
use super::{Failure, failure};
use crate::workload::controllers::REPOSITORIES;
use crate::workload::setup::call;

const LAYERS: u32 = 16;
const TAGS: u32 = 3;
const CHECK_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Image {
    repository: &'static str,
    tag: String,
    layer: Bytes,
    manifest: Bytes,
}

type Acknowledged = BTreeMap<(&'static str, String), Image>;

/// Sends a request to the registry. Returns the response body if the request succeeded.
async fn request(registry: &Registry, method: &str, path: String, body: Bytes) -> Option<Vec<u8>> {
    let caller = Caller {
        context: CallContext::internal(),
        ..Caller::default()
    };
    let head = http::Request::builder()
        .method(method)
        .uri(format!("/v2/{path}"))
        .body(())
        .ok()?
        .into_parts()
        .0;
    let response = registry
        .respond(&caller, &head, &mut stream::iter([Ok(body)]).fuse().boxed())
        .await;
    match Some(response)
        .filter(|it| it.status().is_success())?
        .into_body()
    {
        Body::Whole(bytes) => Some(bytes.into()),
        Body::Stream(content) => Some(content.try_collect::<Vec<_>>().await.ok()?.concat()),
    }
}

impl Image {
    /// Generates an image with a unique manifest, so that a delayed deletion cannot affect a newer image.
    fn draw(rng: &mut SmallRng, repository: &'static str, tag: &str) -> Self {
        let layer = Bytes::from(format!("layer {}", rng.random_range(0..LAYERS)));
        let manifest = json!({"schemaVersion": 2, "config": {"digest": sha256(&layer), "size": layer.len()}, "annotations": {"build": rng.random::<u64>().to_string()}});
        Self {
            repository,
            tag: tag.to_owned(),
            layer,
            manifest: manifest.to_string().into(),
        }
    }

    fn path(&self, kind: &str, bytes: &[u8]) -> String {
        format!("{}/{kind}/{}", self.repository, sha256(bytes))
    }

    async fn push(&self, registry: &Registry) -> Option<()> {
        let (name, digest) = (self.repository, sha256(&self.layer));
        if request(
            registry,
            "HEAD",
            self.path("blobs", &self.layer),
            Bytes::new(),
        )
        .await
        .is_none()
        {
            request(
                registry,
                "POST",
                format!("{name}/blobs/uploads/?digest={digest}&mount={digest}"),
                self.layer.clone(),
            )
            .await?;
        }
        request(
            registry,
            "PUT",
            format!("{name}/manifests/{}", self.tag),
            self.manifest.clone(),
        )
        .await
        .map(drop)
    }

    async fn can_be_pulled(&self, registry: &Registry) -> bool {
        let manifest = request(
            registry,
            "GET",
            self.path("manifests", &self.manifest),
            Bytes::new(),
        )
        .await;
        let layer = request(
            registry,
            "GET",
            self.path("blobs", &self.layer),
            Bytes::new(),
        )
        .await;
        manifest.as_deref() == Some(&self.manifest) && layer.as_deref() == Some(&self.layer)
    }

    fn ensure(&self, holds: bool, otherwise: &str) -> Result<(), Failure> {
        holds.then_some(()).ok_or_else(|| {
            failure(
                "I28 images",
                &format!("{}:{} {otherwise}", self.repository, self.tag),
            )
        })
    }
}

struct World {
    cluster: Cluster,
    acknowledged: Mutex<Acknowledged>,
    first_deleted: Mutex<Option<Image>>,
}

/// Runs the image workload and its checks. Returns some time after the faults have ended.
pub(super) async fn run(cluster: Cluster) -> Result<(), Failure> {
    let world = World {
        cluster,
        acknowledged: Mutex::default(),
        first_deleted: Mutex::default(),
    };
    let (expired, (), (), (), backup) = futures::try_join!(
        world.fill_expiring(),
        world.client(1),
        world.client(2),
        world.keep_checking(),
        world.back_up()
    )?;
    world.collect().await;
    world.collect().await;
    sleep(TIMING.unknown_kept + 30 * TIMING.pass).await;
    world.check_copies(world.cluster.nodes().len())?;
    let (images, deleted) = (
        world.acknowledged.lock().clone(),
        world.first_deleted.lock().clone(),
    );
    let deleted = deleted.ok_or_else(|| failure("I28 images", "no image was ever deleted"))?;
    for node in world.cluster.nodes().values() {
        let (_, registry) = node
            .registry()
            .ok_or_else(|| failure("I28 images", "a node is down"))?;
        for image in images.values() {
            image.ensure(image.can_be_pulled(&registry).await, "cannot be pulled")?;
        }
        expired.ensure(!expired.can_be_pulled(&registry).await, "was not expired")?;
        deleted.ensure(
            !has_blob(node.disk(), &deleted.manifest),
            "was deleted, and its file is still there",
        )?;
    }
    Box::pin(world.restore(backup, &images)).await
}

impl World {
    /// Runs `work` on a random node's registry after a random delay. Returns `None` if the node is down or dies meanwhile.
    async fn at_any<T, F: Future<Output = Option<T>>>(
        &self,
        rng: &mut SmallRng,
        work: impl FnOnce(Arc<Registry>) -> F,
    ) -> Option<T> {
        sleep(Duration::from_millis(rng.random_range(10..2_000))).await;
        let (incarnation, registry) = self.cluster.nodes().values().choose(rng)?.registry()?;
        tokio::select! {
            biased;
            () = incarnation.over() => None,
            result = Box::pin(work(registry)) => result,
        }
    }

    async fn push(&self, rng: &mut SmallRng, image: &Image) -> bool {
        self.at_any(rng, |registry| async move { image.push(&registry).await })
            .await
            .is_some()
    }

    fn acknowledge(&self, image: Image) -> Result<(), Failure> {
        self.acknowledged
            .lock()
            .insert((image.repository, image.tag.clone()), image);
        self.check_copies(2)
    }

    /// Returns the image that the lifecycle policy has to expire.
    async fn fill_expiring(&self) -> Result<Image, Failure> {
        let mut rng = SmallRng::seed_from_u64(self.cluster.plan().seed);
        let [used, old, new] =
            ["used", "old", "new"].map(|tag| Image::draw(&mut rng, REPOSITORIES[0], tag));
        for image in [&used, &old, &new] {
            while !self.push(&mut rng, image).await {}
        }
        self.acknowledge(used).map(|()| old)
    }

    async fn client(&self, number: usize) -> Result<(), Failure> {
        let mut rng = SmallRng::seed_from_u64(self.cluster.plan().seed ^ (number as u64) << 60);
        while !self.cluster.faults_over().is_cancelled() {
            let key = (REPOSITORIES[number], rng.random_range(0..TAGS).to_string());
            let known = self.acknowledged.lock().remove(&key);
            if let Some(image) = known {
                let path = image.path("manifests", &image.manifest);
                if self
                    .at_any(&mut rng, |registry| async move {
                        request(&registry, "DELETE", path, Bytes::new()).await
                    })
                    .await
                    .is_some()
                {
                    self.first_deleted.lock().get_or_insert(image);
                }
                self.collect().await;
            } else {
                let image = Image::draw(&mut rng, key.0, &key.1);
                if self.push(&mut rng, &image).await {
                    self.acknowledge(image)?;
                }
            }
        }
        Ok(())
    }

    async fn collect(&self) {
        let _ = call(
            &ClientApi::new(self.cluster.clone()),
            "quorate",
            "CollectLayers",
            json!({}),
        )
        .await;
    }

    fn check_copies(&self, least: usize) -> Result<(), Failure> {
        let nodes = self.cluster.nodes();
        let has_enough = |bytes: &[u8]| {
            nodes
                .values()
                .filter(|node| has_blob(node.disk(), bytes))
                .count()
                >= least
        };
        self.acknowledged.lock().values().try_for_each(|it| {
            it.ensure(
                has_enough(&it.layer) && has_enough(&it.manifest),
                "is on too few disks",
            )
        })
    }

    async fn keep_checking(&self) -> Result<(), Failure> {
        while !self.cluster.faults_over().is_cancelled() {
            self.check_copies(2)?;
            sleep(CHECK_EVERY).await;
        }
        Ok(())
    }

    /// Waits until the middle of the fault phase, and returns the leader's state and the images acknowledged at that time.
    async fn back_up(&self) -> Result<(Arc<State>, Acknowledged), Failure> {
        sleep(self.cluster.plan().safety() / 2).await;
        loop {
            if let Some(leader) = self
                .cluster
                .moment()
                .nodes
                .into_values()
                .find(|it| it.status.leadership.is_me && it.state.nodes().count() == 3)
            {
                return Ok((leader.state, self.acknowledged.lock().clone()));
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Restores the backup. Checks that blobs newer than the backup are retained at first, and that images which are pushed again
    /// survive the later cleanup.
    async fn restore(
        &self,
        (state, older): (Arc<State>, Acknowledged),
        newer: &Acknowledged,
    ) -> Result<(), Failure> {
        let node = self
            .cluster
            .nodes()
            .into_values()
            .next()
            .expect("there are nodes");
        let (services, registry, disk) = node
            .restore(&state)
            .await
            .map_err(|why| failure("I28 images", &format!("{why:#}")))?;
        sleep(TIMING.unknown_kept - 4 * TIMING.pass).await;
        for image in newer.values() {
            image.ensure(
                has_blob(&disk, &image.manifest),
                "was removed right after the restore",
            )?;
        }
        let all: Vec<&Image> = older.values().chain(newer.values()).collect();
        for image in &all {
            image.ensure(
                image.push(&registry).await.is_some(),
                "cannot be pushed after the restore",
            )?;
        }
        sleep(TIMING.unknown_kept).await;
        for image in &all {
            image.ensure(
                image.can_be_pulled(&registry).await,
                "was lost after the restore",
            )?;
        }
        services.close().await;
        Ok(())
    }
}
