//! Pulling images: when to pull, retries, abandoning a stalled pull, and one pull for all containers that need the image.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, WeakShared};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::api::{
    CreateImageInfo, CreateImageOptionsBuilder, DockerCredentials, Engine, ExportImageOptions,
    ImageInspect, InspectImageOptions, RemoveImageOptions, absent_is_fine, body_full, failed,
    is_status, text,
};
use super::image_store::ImageStore;
use super::{Docker, auth, reference};
use crate::clock;
use crate::config::PullBehavior;
use crate::runtime::process::is_sample_app;
use crate::runtime::{
    ContainerSpec, Pulled, REGISTRY_ADDRESS, RegistryLogin, RuntimeError, StartError,
};

/// A pull that shows no progress for this long is abandoned, as by Amazon's agent.
const INACTIVITY: Duration = Duration::from_secs(60);
/// The stall timeout for the cluster's registry. Progress shows every 512 KiB, which takes minutes on a slow link, and the
/// agent's proxy detects a real stall sooner.
const INACTIVITY_FROM_CLUSTER: Duration = Duration::from_secs(300);
/// The timeout for pulling a cached image's manifest by digest. It is short because the task does not need the registry.
const KEEP_DIGEST_WAIT: Duration = Duration::from_secs(5);
/// After a failed pull by digest, such pulls are skipped for this long.
const KEEP_DIGEST_AGAIN: Duration = Duration::from_secs(300);
/// The pauses before further attempts.
const BACKOFF: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(3),
    Duration::from_secs(9),
];
/// Substrings of pull errors that a retry cannot fix.
const PERMANENT: [&str; 7] = [
    "not found",
    "manifest unknown",
    "denied",
    "unauthorized",
    "no basic auth",
    "invalid reference",
    "no matching manifest",
];

type Attempt = BoxFuture<'static, Result<(), String>>;

/// The attempts in progress, by image and login. An attempt ends when the last container that waits for it gives up.
pub(super) type Pulls = Mutex<BTreeMap<(String, Option<RegistryLogin>), WeakShared<Attempt>>>;

/// Whether this machine has an image, and where the image came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cached {
    Absent,
    /// It was not pulled and its name has no registry: it was built or loaded here.
    Local,
    /// This agent pulled it.
    Pulled,
    Present,
}

/// Whether to contact the registry. A reference with a digest always names the same image.
fn must_pull(behavior: PullBehavior, cached: Cached, has_digest: bool) -> bool {
    match (cached, behavior) {
        (Cached::Local, _) => false,
        (Cached::Absent, _) | (_, PullBehavior::Always) => true,
        (_, PullBehavior::PreferCached) | (Cached::Pulled, PullBehavior::Once) => false,
        (_, PullBehavior::Default | PullBehavior::Once) => !has_digest,
    }
}

impl Docker {
    /// Makes the container's image available on this machine, and reports its digest. If a pull fails, the cached image is used,
    /// unless the pull behavior is `Always`.
    pub(super) async fn provide(&self, spec: &ContainerSpec) -> Result<Pulled, StartError> {
        let image = spec.image.as_str();
        let behavior = self.config.image_pull_behavior;
        let before = self.inspect(image).await?;
        check_authorized(spec, before.as_ref())?;
        let cached = self.cached_as(image, before.as_ref())?;
        let mut pull_ms = None;
        if must_pull(behavior, cached, image.contains('@')) {
            let has_fallback = before.is_some() && behavior != PullBehavior::Always;
            let began_ms = clock::wall_ms();
            match self
                .pull_with_retries(image, spec, if has_fallback { &[] } else { &BACKOFF })
                .await
            {
                Ok(()) => pull_ms = Some((began_ms, clock::wall_ms())),
                Err(error) if has_fallback => {
                    warn!(image, error, "the pull failed; using the cached image");
                }
                Err(error) => {
                    let reason = format!("cannot pull {image}: {error}");
                    return Err(StartError::CannotPull(reason));
                }
            }
        }
        let after = if pull_ms.is_some() {
            self.inspect(image).await?
        } else {
            before.clone()
        };
        let found = after.ok_or_else(|| {
            StartError::CannotPull(format!("{image} was removed right after its pull"))
        })?;
        let is_new = before.is_none_or(|before| before.id != found.id);
        self.pulled_images
            .note_use(id(&found), pull_ms.map(|_| (image, is_new)));
        if spec.resolved.is_for_successor {
            self.pulled_images
                .reserve(id(&found), &spec.tag.key, clock::wall_ms());
        }
        let registry_digests = if self.is_from_registry(image, &found) {
            Vec::from_iter(digests(&found))
        } else {
            Vec::new()
        };
        let repository = reference::familiar_name(image);
        let named_digest = image.split_once('@').map(|(_, digest)| digest);
        let repository_digest = registry_digests
            .iter()
            .find(|(name, _)| reference::familiar_name(name) == repository)
            .map(|(_, digest)| *digest);
        let any_digest = registry_digests.first().map(|(_, digest)| *digest);
        let digest = named_digest
            .or(repository_digest)
            .or(any_digest)
            .unwrap_or_default();

        let is_of_repository = repository_digest.is_some();
        let is_pinned = named_digest.is_some() || spec.pins_digest;
        if is_pinned && is_of_repository && ImageStore::of(&self.info) == ImageStore::Containerd {
            self.keep_digest(id(&found), &reference::with_digest(image, digest), spec)
                .await;
        }
        Ok(Pulled {
            digest: digest.to_owned(),
            is_of_repository,
            pull_ms,
        })
    }

    /// Removes the endpoint variables that the image's own variables override.
    pub(super) async fn yield_to_image(
        &self,
        spec: &ContainerSpec,
        environment: &mut Vec<String>,
    ) -> Result<(), StartError> {
        let added = &spec.resolved.endpoint_variables;
        if !added.is_empty()
            && let Some(of_image) = self
                .inspect(&spec.image)
                .await?
                .and_then(|it| it.config?.env)
        {
            crate::tasks::metadata::sdk_variables::yield_to_image(environment, added, &of_image);
        }
        Ok(())
    }

    /// Whether `found`, which the engine holds under the name `image`, came from a registry.
    fn is_from_registry(&self, image: &str, found: &ImageInspect) -> bool {
        let same =
            |pulled: &str| reference::familiar_name(pulled) == reference::familiar_name(image);
        let was_pulled = self.pulled_images.has_as(id(found), same);
        ImageStore::of(&self.info).is_from_registry(found, image, was_pulled)
    }

    /// Classifies the engine's copy of `image` for the decision whether to pull.
    fn cached_as(&self, image: &str, found: Option<&ImageInspect>) -> Result<Cached, StartError> {
        Ok(match found {
            // Never pull the sample, because the project does not own its name on Docker Hub.
            None if is_sample_app(image) => {
                return Err(StartError::CannotPull(format!(
                    "{image} is in no registry; only `quorate dev` provides it"
                )));
            }
            Some(_) if is_sample_app(image) => Cached::Local,
            None => Cached::Absent,
            Some(found)
                if !self.is_from_registry(image, found) && reference::registry(image).is_none() =>
            {
                Cached::Local
            }
            Some(found) if self.pulled_images.has(id(found)) => Cached::Pulled,
            Some(_) => Cached::Present,
        })
    }

    /// Pulls a cached image again by its digest. Otherwise the containerd store finds it by digest only while the tag points to it.
    async fn keep_digest(&self, id: &str, pinned: &str, spec: &ContainerSpec) {
        let has_failed = self
            .digest_pull_failed_at
            .lock()
            .is_some_and(|at| at.elapsed() < KEEP_DIGEST_AGAIN);
        if has_failed || self.pulled_images.has_as(id, |pulled| pulled == pinned) {
            return;
        }
        match timeout_at(
            Instant::now() + KEEP_DIGEST_WAIT,
            self.shared_attempt(pinned, spec),
        )
        .await
        {
            Ok(Ok(())) => self.pulled_images.note_use(id, Some((pinned, false))),
            _ => {
                *self.digest_pull_failed_at.lock() = Some(Instant::now());
                warn!(
                    image = pinned,
                    "the pull by digest failed; the cached image is lost when its tag moves"
                );
            }
        }
    }

    /// Inspects an image. Also returns whether it was built or loaded on this machine.
    pub(crate) async fn find_image(&self, image: &str) -> Option<(ImageInspect, bool)> {
        let found = self.inspect(image).await.ok()??;
        let is_local = reference::registry(image).is_none()
            && !ImageStore::of(&self.info).is_from_registry(&found, image, false);
        Some((found, is_local))
    }

    async fn inspect(&self, image: &str) -> Result<Option<ImageInspect>, StartError> {
        // The reference becomes part of the path of a request to the engine.
        if image.contains("..")
            || !image
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-:/@+[]".contains(&byte))
        {
            return Err(StartError::CannotPull(format!(
                "invalid reference format: {image:?}"
            )));
        }
        match self
            .engine
            .inspect_image(image, None::<InspectImageOptions>)
            .await
        {
            Ok(found) => Ok(Some(found)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(StartError::CannotPull(text(&error))),
        }
    }

    async fn pull_with_retries(
        &self,
        image: &str,
        spec: &ContainerSpec,
        pauses: &[Duration],
    ) -> Result<(), String> {
        let mut pauses = pauses.iter();
        loop {
            let Err(error) = self.shared_attempt(image, spec).await else {
                return Ok(());
            };
            let is_permanent = PERMANENT
                .iter()
                .any(|part| error.to_lowercase().contains(part));
            let Some(pause) = pauses.next().filter(|_| !is_permanent) else {
                return Err(error);
            };
            warn!(image, error, "the pull failed; retrying in {pause:?}");
            sleep(*pause).await;
        }
    }

    fn shared_attempt(
        &self,
        image: &str,
        spec: &ContainerSpec,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let key = (image.to_owned(), spec.resolved.login.clone());
        let mut pulls = self.pulls.lock();
        pulls.retain(|_, attempt| {
            attempt
                .upgrade()
                .is_some_and(|attempt| attempt.peek().is_none())
        });
        pulls
            .get(&key)
            .and_then(WeakShared::upgrade)
            .unwrap_or_else(|| {
                let attempt = attempt(
                    self.engine.clone(),
                    key.0.clone(),
                    key.1.clone(),
                    self.registry_auth.clone(),
                )
                .boxed()
                .shared();
                pulls.extend(attempt.downgrade().map(|weak| (key, weak)));
                attempt
            })
    }

    /// Makes an image of one layer from a tar file, with the `changes` that a Dockerfile would make to it.
    pub(crate) async fn import(
        &self,
        image: &str,
        changes: &[String],
        tar: Bytes,
    ) -> Result<(), RuntimeError> {
        let (name, tag) = reference::split(image);
        let options = CreateImageOptionsBuilder::default()
            .from_src("-")
            .repo(name)
            .tag(tag)
            .changes(changes.to_vec())
            .build();
        let mut progress = Box::pin(self.engine.create_image(
            Some(options),
            Some(body_full(tar)),
            None,
        ));
        while let Some(step) = progress.next().await {
            step.map_err(failed("import an image"))?;
        }
        Ok(())
    }

    /// Writes what `docker save` would. Returns whether the engine has the image.
    pub(crate) async fn export(
        &self,
        image: &str,
        to: &mut impl std::io::Write,
    ) -> Result<bool, RuntimeError> {
        const DOING: &str = "export an image";
        let found = self
            .inspect(image)
            .await
            .map_err(|why| RuntimeError::Docker {
                doing: DOING,
                message: why.to_string(),
            })?;
        let Some(found) = found else {
            return Ok(false);
        };
        let mut pieces = Box::pin(
            self.engine
                .export_image(id(&found), None::<ExportImageOptions>),
        );
        while let Some(piece) = pieces.next().await {
            to.write_all(&piece.map_err(failed(DOING))?)
                .map_err(|source| RuntimeError::System {
                    doing: DOING.to_owned(),
                    source,
                })?;
        }
        Ok(true)
    }

    /// Removes an image. Succeeds without effect if the image does not exist or a container uses it.
    pub(crate) async fn remove_image(&self, image: &str) -> Result<(), RuntimeError> {
        let removed = self
            .engine
            .remove_image(image, None::<RemoveImageOptions>, None)
            .await;
        absent_is_fine(removed.map(drop)).map_err(failed("remove an image"))
    }
}

async fn attempt(
    engine: Engine,
    image: String,
    login: Option<RegistryLogin>,
    registry_auth: Option<String>,
) -> Result<(), String> {
    let credentials = match login {
        Some(RegistryLogin { username, password }) => Some(DockerCredentials {
            username: Some(username),
            password: Some(password),
            ..DockerCredentials::default()
        }),
        None => auth::of_host(&image, registry_auth).await,
    };
    let (name, tag) = reference::split(&image);
    let options = CreateImageOptionsBuilder::default()
        .from_image(name)
        .tag(tag)
        .build();
    let mut progress = Box::pin(engine.create_image(Some(options), None, credentials));
    let limit = if image.starts_with(REGISTRY_ADDRESS) {
        INACTIVITY_FROM_CLUSTER
    } else {
        INACTIVITY
    };
    let stalled = |_| format!("the pull of {image} made no progress for {limit:?}");
    let (mut layers, mut deadline) = (Layers::default(), Instant::now() + limit);
    while let Some(step) = timeout_at(deadline, progress.next())
        .await
        .map_err(stalled)?
    {
        if layers.is_progress(step.map_err(|error| text(&error))?) {
            deadline = Instant::now() + limit;
        }
    }
    Ok(())
}

/// The last status and offset of each layer of a pull.
#[derive(Default)]
struct Layers(BTreeMap<Option<String>, (Option<String>, Option<i64>)>);

impl Layers {
    /// Whether `step` shows progress. The containerd store repeats its status ten times a second while a download hangs.
    /// Unpacking always counts, because it reports no offset and needs no network.
    fn is_progress(&mut self, step: CreateImageInfo) -> bool {
        let is_unpacking = step.status.as_deref() == Some("Extracting");
        let now = (step.status, step.progress_detail.and_then(|it| it.current));
        self.0.insert(step.id, now.clone()) != Some(now) || is_unpacking
    }
}

/// Rejects running a cached image from the cluster's registry by its local name or id, which would bypass a node's authorization.
fn check_authorized(spec: &ContainerSpec, cached: Option<&ImageInspect>) -> Result<(), StartError> {
    let names: Vec<&String> = cached
        .iter()
        .flat_map(|it| it.repo_tags.iter().chain(&it.repo_digests).flatten())
        .collect();
    if !spec.is_in_registry
        && !names.is_empty()
        && names.iter().all(|name| name.starts_with(REGISTRY_ADDRESS))
    {
        return Err(StartError::CannotPull(format!(
            "{} comes from the cluster's registry; name it by its repository in that registry",
            spec.image
        )));
    }
    Ok(())
}

fn id(image: &ImageInspect) -> &str {
    image.id.as_deref().unwrap_or_default()
}

/// The repositories that the image came from, each with its digest there.
fn digests(image: &ImageInspect) -> impl Iterator<Item = (&str, &str)> {
    image
        .repo_digests
        .iter()
        .flatten()
        .filter_map(|text| text.split_once('@'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_offset_is_no_progress() {
        let mut layers = Layers::default();
        for (layer, status, offset, expected) in [
            ("a", "Downloading", 1, true),
            ("b", "Downloading", 1, true),
            ("a", "Downloading", 1, false),
            ("b", "Downloading", 1, false),
            ("a", "Downloading", 2, true),
            ("b", "Extracting", 0, true),
            ("b", "Extracting", 0, true),
        ] {
            let step = serde_json::json!({"id": layer, "status": status, "progressDetail": {"current": offset}});
            assert_eq!(
                layers.is_progress(serde_json::from_value(step).unwrap()),
                expected,
                "{layer} {status} {offset}"
            );
        }
    }

    #[test]
    fn each_behavior_pulls_what_ecs_says() {
        let pulls = |behavior| {
            [
                Cached::Absent,
                Cached::Present,
                Cached::Pulled,
                Cached::Local,
            ]
            .map(|cached| must_pull(behavior, cached, false))
        };
        assert_eq!(pulls(PullBehavior::Default), [true, true, true, false]);
        assert_eq!(pulls(PullBehavior::Always), [true, true, true, false]);
        assert_eq!(pulls(PullBehavior::Once), [true, true, false, false]);
        assert_eq!(
            pulls(PullBehavior::PreferCached),
            [true, false, false, false]
        );
        assert!(
            !must_pull(PullBehavior::Default, Cached::Present, true),
            "a digest cannot move"
        );
    }
}
