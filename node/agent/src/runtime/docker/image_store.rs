//! The differences between Docker's classic image store and the containerd store, which is the default in new Docker 29 installations.

use super::api::{ImageInspect, SystemInfo};
use super::reference::familiar_name;
use crate::runtime::REGISTRY_ADDRESS;

/// Images and writable layers of the containerd store, whatever Docker's `data-root` says.
const CONTAINERD_DIRECTORY: &str = "/var/lib/containerd";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImageStore {
    Classic,
    Containerd,
}

impl ImageStore {
    pub(super) fn of(info: &SystemInfo) -> Self {
        let mut words = info.driver_status.iter().flatten().flatten();
        if words.any(|word| word == "io.containerd.snapshotter.v1") {
            Self::Containerd
        } else {
            Self::Classic
        }
    }

    /// Whether the image was pulled, and not built or loaded here. `is_ours` says that this agent pulled it from the repository of `image`.
    pub(super) fn is_from_registry(self, found: &ImageInspect, image: &str, is_ours: bool) -> bool {
        match self {
            // A locally built image still counts as local after it has also been pulled from the cluster's registry.
            Self::Classic => found.repo_digests.iter().flatten().any(|one| {
                one.contains('@')
                    && one.starts_with(REGISTRY_ADDRESS) == image.starts_with(REGISTRY_ADDRESS)
            }),
            // This store gives every tag a repository digest, so digests prove nothing. It records pulls from API 1.53 on.
            Self::Containerd => {
                let pulls = found
                    .identity
                    .iter()
                    .flat_map(|it| it.pull.iter().flatten());
                let mut repositories = pulls.filter_map(|pull| pull.repository.as_deref());
                is_ours || repositories.any(|name| familiar_name(name) == familiar_name(image))
            }
        }
    }
}

/// Where the engine keeps images and containers.
pub(super) fn directories(info: &SystemInfo) -> Vec<String> {
    let containerd =
        (ImageStore::of(info) == ImageStore::Containerd).then(|| CONTAINERD_DIRECTORY.to_owned());
    info.docker_root_dir
        .iter()
        .cloned()
        .chain(containerd)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn the_containerd_store_has_a_directory_of_its_own() {
        let of = |status: Value| {
            directories(
                &from_value(json!({"DockerRootDir": "/docker", "DriverStatus": [status]})).unwrap(),
            )
        };
        assert_eq!(of(json!(["Backing Filesystem", "extfs"])), ["/docker"]);
        assert_eq!(
            of(json!(["driver-type", "io.containerd.snapshotter.v1"])),
            ["/docker", "/var/lib/containerd"]
        );
    }

    #[test]
    fn in_the_containerd_store_a_repository_digest_proves_no_pull() {
        let is_pulled = |store: ImageStore, identity: Value, is_ours| {
            let found =
                from_value(json!({"RepoDigests": ["app@sha256:1"], "Identity": identity})).unwrap();
            store.is_from_registry(&found, "app:1", is_ours)
        };
        let pulled_from = |repository: &str| json!({"Pull": [{"Repository": repository}]});
        assert!(is_pulled(ImageStore::Classic, Value::Null, false));
        assert!(!is_pulled(ImageStore::Containerd, Value::Null, false));
        assert!(is_pulled(ImageStore::Containerd, Value::Null, true));
        assert!(is_pulled(
            ImageStore::Containerd,
            pulled_from("docker.io/library/app"),
            false
        ));
        assert!(!is_pulled(
            ImageStore::Containerd,
            pulled_from("example.test/app"),
            false
        ));
    }
}
