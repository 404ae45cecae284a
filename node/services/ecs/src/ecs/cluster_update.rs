//! UpdateCluster and UpdateClusterSettings. Both change only the members that the request sets.

use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_core::Command;
use quorate_core::documents::Document;
use quorate_services_base::context::{Context, Intent};
use serde::Deserialize;
use serde_json::Value;

use super::cluster_settings::{Setting, check_settings};
use super::clusters::{self, Namespace};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UpdateClusterRequest {
    cluster: String,
    settings: Option<Vec<Setting>>,
    service_connect_defaults: Option<Namespace>,
}

/// Handles UpdateCluster.
pub fn update(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let asked: UpdateClusterRequest = input.clone().read()?;
    if let Some(namespace) = &asked.service_connect_defaults {
        input.put("serviceConnectDefaults", namespace.resolve(cx)?);
    }
    if let Some(settings) = &asked.settings {
        check_settings(settings)?;
    }
    changed(
        cx,
        &asked.cluster,
        input,
        &["settings", "configuration", "serviceConnectDefaults"],
    )
}

/// Handles UpdateClusterSettings.
pub fn update_settings(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: UpdateClusterRequest = input.clone().read()?;
    let settings = asked.settings.unwrap_or_default();
    check_list("Settings", &settings, 1)?;
    check_settings(&settings)?;
    changed(cx, &asked.cluster, input, &["settings"])
}

fn changed(
    cx: &Context<'_>,
    cluster: &str,
    mut input: Input,
    members: &[&str],
) -> Result<Intent, Exception> {
    let name = clusters::named(cx, Some(cluster))?;
    let cluster = clusters::active(cx, &name)?;
    let mut document = cluster.document.object();
    for member in members {
        if let Some(value) = input.take(member) {
            document.insert((*member).to_owned(), value);
        }
    }
    document.retain(|_, value| *value != Value::Null);
    let document = Document::new(&document);
    clusters::check_size(&document)?;
    Ok(Intent::Change(Command::UpdateCluster { name, document }))
}
