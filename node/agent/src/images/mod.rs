//! How images reach this machine from the cluster's registry, and ahead of a deployment.

pub(crate) mod layer_cache;
pub(crate) mod pulls;
pub(crate) mod registry_proxy;
