//! Finds out whether Docker can give GPUs to containers, and builds a container's device request.

use std::collections::BTreeSet;
use std::path::Path;

use super::Docker;
use super::api::{DeviceRequest, SystemInfo};

/// The variable from which NVIDIA's runtime reads a container's GPUs.
const VISIBLE_DEVICES: &str = "NVIDIA_VISIBLE_DEVICES";
/// Docker has the device driver `nvidia` if it finds one of these programs of NVIDIA's container toolkit.
const HOOKS: [&str; 2] = ["nvidia-container-runtime-hook", "nvidia-cdi-hook"];

/// Overrides the `all` of CUDA images, which takes effect if `nvidia` is Docker's default runtime.
pub(super) fn hide(environment: &mut Vec<(String, String)>) {
    environment.retain(|(name, _)| name != VISIBLE_DEVICES);
    environment.push((VISIBLE_DEVICES.to_owned(), "void".to_owned()));
}

pub(super) fn has_toolkit(info: &SystemInfo) -> bool {
    let is_installed = |hook: &&str| {
        ["/usr/bin", "/usr/local/bin"]
            .iter()
            .any(|directory| Path::new(directory).join(hook).exists())
    };
    info.runtimes
        .as_ref()
        .is_some_and(|all| all.contains_key("nvidia"))
        || HOOKS.iter().any(is_installed)
}

impl Docker {
    /// The machine's GPUs, provided that containers can get them.
    pub(super) fn found_gpus(&self) -> BTreeSet<String> {
        if has_toolkit(&self.info) {
            crate::machine::gpus::found()
        } else {
            BTreeSet::new()
        }
    }

    pub(super) fn gpu_warning(&self) -> Option<String> {
        let is_unusable = self.config.gpus.is_none()
            && !has_toolkit(&self.info)
            && !crate::machine::gpus::found().is_empty();
        is_unusable.then(|| "The machine's GPUs are not offered, because NVIDIA's container toolkit is missing. Install it and restart Docker, or set gpus = []".to_owned())
    }
}

/// Requests the NVIDIA GPUs with these ids. Returns `None` if there are none.
pub(super) fn requests(ids: &[String]) -> Option<Vec<DeviceRequest>> {
    if ids.is_empty() {
        return None;
    }
    Some(vec![DeviceRequest {
        driver: Some("nvidia".to_owned()),
        device_ids: Some(ids.to_vec()),
        capabilities: Some(vec![vec!["gpu".to_owned()]]),
        ..Default::default()
    }])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::create::{Prepared, body};
    use super::super::labels;
    use crate::machine::gpus::tests::asking;

    #[test]
    fn a_container_is_made_with_its_gpus_and_its_labels_tell_them() {
        let mut spec = asking("a", 2);
        let without = body(&spec, Prepared::default());
        assert_eq!(without.host_config.unwrap().device_requests, None);
        assert_eq!(
            labels::tag(&without.labels.unwrap()).as_ref(),
            Some(&spec.tag)
        );
        let beside_gpus = Prepared {
            has_gpu_driver: true,
            ..Prepared::default()
        };
        assert!(
            body(&spec, beside_gpus)
                .env
                .unwrap()
                .contains(&"NVIDIA_VISIBLE_DEVICES=void".to_owned())
        );
        spec.tag.gpus = ["GPU-a", "GPU-b"].map(str::to_owned).to_vec();
        let with = body(&spec, Prepared::default());
        let requests = with.host_config.unwrap().device_requests.unwrap();
        assert_eq!(
            serde_json::to_value(requests).unwrap(),
            serde_json::json!([{"Driver": "nvidia", "DeviceIDs": ["GPU-a", "GPU-b"], "Capabilities": [["gpu"]]}])
        );
        assert_eq!(labels::tag(&with.labels.unwrap()), Some(spec.tag));
    }
}
