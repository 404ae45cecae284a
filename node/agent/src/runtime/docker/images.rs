//! Pulling images: when to pull, retries, abandoning a stalled pull, and one pull for all containers that need the image.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, WeakShared};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::api::{
    CreateImageOptionsBuilder, DockerCredentials, Engine, ImageInspect, RemoveImageOptions,
    absent_is_fine, body_full, failed, is_status, text,
};
use super::{Docker, auth, reference};
use crate::clock;
use crate::config::PullBehavior;
use crate::runtime::{ContainerSpec, Pulled, RegistryLogin, RuntimeError, StartError};

/// A pull that shows no progress for this long is abandoned, as by Amazon's agent.
const INACTIVITY: Duration = Duration::from_secs(60);
/// The pauses before further attempts.
const BACKOFF: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(3),
    Duration::from_secs(9),
];
/// Parts of the errors that another attempt would only repeat.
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

/// What this machine has of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cached {
    Absent,
    /// It has no repository digest and its name has no registry: it was built or loaded here.
    Local,
    /// This agent pulled it.
    Pulled,
    Present,
}

/// Whether the registry is asked. A reference with a digest cannot move.
fn must_pull(behavior: PullBehavior, cached: Cached, has_digest: bool) -> bool {
    match (cached, behavior) {
        (Cached::Local, _) => false,
        (Cached::Absent, _) | (_, PullBehavior::Always) => true,
        (_, PullBehavior::PreferCached) | (Cached::Pulled, PullBehavior::Once) => false,
        (_, PullBehavior::Default | PullBehavior::Once) => !has_digest,
    }
}

impl Docker {
    pub(super) async fn provide(&self, spec: &ContainerSpec) -> Result<Pulled, StartError> {
        let (image, behavior) = (spec.image.as_str(), self.config.image_pull_behavior);
        let before = self.inspect(image).await?;
        let cached = match &before {
            None => Cached::Absent,
            Some(found)
                if digests(found).next().is_none() && reference::registry(image).is_none() =>
            {
                Cached::Local
            }
            Some(found) if self.pulled_images.has(id(found)) => Cached::Pulled,
            Some(_) => Cached::Present,
        };
        let mut pull_ms = None;
        if must_pull(behavior, cached, image.contains('@')) {
            let has_fallback = before.is_some() && behavior != PullBehavior::Always;
            let began_ms = clock::wall_ms();
            match self
                .pull_with_retries(spec, if has_fallback { &[] } else { &BACKOFF })
                .await
            {
                Ok(()) => pull_ms = Some((began_ms, clock::wall_ms())),
                Err(error) if has_fallback => {
                    warn!(image, error, "the pull failed; using the cached image");
                }
                Err(error) => return Err(StartError::CannotPull(format!("pull {image}: {error}"))),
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
        let own = digests(&found)
            .find(|(name, _)| reference::familiar_name(name) == reference::familiar_name(image));
        let named = image.split_once('@').map(|(_, digest)| digest);
        Ok(Pulled {
            digest: named
                .or(own.or(digests(&found).next()).map(|(_, digest)| digest))
                .unwrap_or_default()
                .to_owned(),
            is_of_repository: own.is_some(),
            pull_ms,
        })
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
        match self.engine.inspect_image(image).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(StartError::CannotPull(text(&error))),
        }
    }

    async fn pull_with_retries(
        &self,
        spec: &ContainerSpec,
        pauses: &[Duration],
    ) -> Result<(), String> {
        let mut pauses = pauses.iter();
        loop {
            let Err(error) = self.shared_attempt(spec).await else {
                return Ok(());
            };
            let is_permanent = PERMANENT
                .iter()
                .any(|part| error.to_lowercase().contains(part));
            let Some(pause) = pauses.next().filter(|_| !is_permanent) else {
                return Err(error);
            };
            warn!(
                image = spec.image,
                error, "the pull failed; retrying in {pause:?}"
            );
            sleep(*pause).await;
        }
    }

    fn shared_attempt(
        &self,
        spec: &ContainerSpec,
    ) -> impl Future<Output = Result<(), String>> + use<> {
        let key = (spec.image.clone(), spec.resolved.login.clone());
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

    /// Removes an image; content if there is none, or if containers of others need it.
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
    let stalled = |_| format!("the pull of {image} made no progress for {INACTIVITY:?}");
    while let Some(step) = timeout(INACTIVITY, progress.next())
        .await
        .map_err(stalled)?
    {
        step.map_err(|error| text(&error))?;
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
