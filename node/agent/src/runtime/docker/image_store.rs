//! The differences between Docker's classic image store and the containerd store, which is the default in new Docker 29 installations.

use super::api::{ImageInspect, SystemInfo};
use super::reference::familiar_name;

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
            // A digest in another repository, such as the cluster's registry, says nothing about this name.
            Self::Classic => {
                let mut repositories = found
                    .repo_digests
                    .iter()
                    .flatten()
                    .filter_map(|one| Some(one.split_once('@')?.0));
                repositories.any(|name| familiar_name(name) == familiar_name(image))
            }
            // This store gives every tag a repository digest, and also reports a pull of any image that a build has used as its base.
            Self::Containerd => is_ours,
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
    fn an_image_counts_as_pulled_only_from_the_repository_of_its_name() {
        let is_pulled = |store: ImageStore, identity: Value, is_ours| {
            let found =
                from_value(json!({"RepoDigests": ["app@sha256:1"], "Identity": identity})).unwrap();
            store.is_from_registry(&found, "app:1", is_ours)
        };
        let pulled_from = |repository: &str| json!({"Pull": [{"Repository": repository}]});
        assert!(is_pulled(ImageStore::Classic, Value::Null, false));
        assert!(!is_pulled(ImageStore::Containerd, Value::Null, false));
        assert!(is_pulled(ImageStore::Containerd, Value::Null, true));
        assert!(!is_pulled(
            ImageStore::Containerd,
            pulled_from("docker.io/library/app"),
            false
        ));
        let pushed_elsewhere =
            from_value(json!({"RepoDigests": ["example.test/app@sha256:1"]})).unwrap();
        assert!(!ImageStore::Classic.is_from_registry(&pushed_elsewhere, "app:1", false));
    }
}
