//! Builds Docker's device request for a container's GPUs.

use super::api::DeviceRequest;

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
    use crate::gpus::tests::asking;

    #[test]
    fn a_container_is_made_with_its_gpus_and_its_labels_tell_them() {
        let mut spec = asking("a", 2);
        let without = body(&spec, Prepared::default());
        assert_eq!(without.host_config.unwrap().device_requests, None);
        assert_eq!(
            labels::tag(&without.labels.unwrap()).as_ref(),
            Some(&spec.tag)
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
