//! The registry as a whole: tokens, its names, the settings that are only stored, and the state of the blob store.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_aws::exception::Exception;
use quorate_core::table::BlobPlace;
use quorate_operations::admin;
use quorate_operations::admin::ConfigureRegistry;
use quorate_resources::blobs::Blob;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::check_size;
use quorate_services_base::shared_rows::blobs;
use quorate_services_identity::sts::Session;
use serde::de::IgnoredAny;

use super::names::{ALIASES_MAX, amazon_host, is_host};
use super::rows::{self, Layer, RegistrySettings, Repository, Scanning};
use super::types::{
    AuthorizationData, DescribeRegistryRequest, DescribeRegistryResponse,
    GetAuthorizationTokenRequest, GetAuthorizationTokenResponse,
    GetRegistryScanningConfigurationRequest, GetRegistryScanningConfigurationResponse,
    PutRegistryScanningConfigurationResponse, PutReplicationConfigurationRequest,
    PutReplicationConfigurationResponse,
};

/// The lifetime of an authorization token, as in ECR.
const TOKEN_MS: u64 = 12 * 3_600_000;
const RULES_BYTES_MAX: usize = 64 << 10;
/// The maximum number of layers that one log entry collects.
const COLLECTED_MAX: usize = 200;

pub(super) fn authorization_token(
    cx: &Context<'_>,
    request: GetAuthorizationTokenRequest,
) -> Result<GetAuthorizationTokenResponse, Exception> {
    request
        .registry_ids
        .iter()
        .try_for_each(|id| rows::check_registry(cx, Some(id)))?;
    let expires_at = cx.now.plus_ms(TOKEN_MS);
    let data = AuthorizationData {
        authorization_token: STANDARD.encode(format!(
            "AWS:{}",
            Session::registry_password(cx, expires_at)
        )),
        expires_at: expires_at.as_epoch_seconds(),
        proxy_endpoint: format!("https://{}", amazon_host(cx.arn_scope)),
    };
    Ok(GetAuthorizationTokenResponse {
        authorization_data: vec![data],
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    _: DescribeRegistryRequest,
) -> Result<DescribeRegistryResponse, Exception> {
    Ok(DescribeRegistryResponse {
        registry_id: Some(cx.arn_scope.account.clone()),
        replication_configuration: Some(rows::settings(cx.state).data.replication),
    })
}

pub(super) fn put_replication(
    cx: &Context<'_>,
    request: PutReplicationConfigurationRequest,
    changes: &mut Changes,
) -> Result<PutReplicationConfigurationResponse, Exception> {
    check_size(
        "replicationConfiguration",
        &request.replication_configuration,
        RULES_BYTES_MAX,
    )?;
    let mut record = rows::settings(cx.state);
    record.data.replication = request.replication_configuration;
    changes.put(&record);
    Ok(PutReplicationConfigurationResponse {
        replication_configuration: Some(record.data.replication),
    })
}

fn with_type(scanning: Scanning) -> Option<Scanning> {
    Some(Scanning {
        scan_type: scanning.scan_type.or_else(|| Some("BASIC".to_owned())),
        ..scanning
    })
}

pub(super) fn get_scanning(
    cx: &Context<'_>,
    _: GetRegistryScanningConfigurationRequest,
) -> Result<GetRegistryScanningConfigurationResponse, Exception> {
    Ok(GetRegistryScanningConfigurationResponse {
        registry_id: Some(cx.arn_scope.account.clone()),
        scanning_configuration: with_type(rows::settings(cx.state).data.scanning),
    })
}

pub(super) fn put_scanning(
    cx: &Context<'_>,
    request: Scanning,
    changes: &mut Changes,
) -> Result<PutRegistryScanningConfigurationResponse, Exception> {
    check_size("rules", &request, RULES_BYTES_MAX)?;
    let mut record = rows::settings(cx.state);
    record.data.scanning = request;
    changes.put(&record);
    Ok(PutRegistryScanningConfigurationResponse {
        registry_scanning_configuration: with_type(record.data.scanning),
    })
}

/// Handles ConfigureRegistry.
pub fn configure(
    cx: &Context<'_>,
    request: ConfigureRegistry,
    changes: &mut Changes,
) -> Result<admin::ImageStore, Exception> {
    let mut record = rows::settings(cx.state);
    let is_account =
        |text: &str| text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut hosts = request
        .host
        .iter()
        .filter(|it| !it.is_empty())
        .chain(request.add_aliases.iter().filter(|it| !is_account(it)));
    if let Some(wrong) = hosts.find(|it| !is_host(it)) {
        return Err(Exception::invalid_parameter(format!(
            "{wrong:.256} is not a host such as registry.example.com:6570, without a scheme or a path. An alias can also be an account id."
        )));
    }
    if let Some(host) = request.host {
        // Keep the previous host as an alias, because task definitions may still name it.
        record
            .data
            .aliases
            .extend(record.data.host.take().filter(|before| *before != host));
        record.data.host = Some(host).filter(|it| !it.is_empty());
    }
    record.data.aliases.extend(request.add_aliases);
    if let Some(unknown) = request
        .remove_aliases
        .iter()
        .find(|it| !record.data.aliases.remove(*it))
    {
        return Err(Exception::invalid_parameter(format!(
            "There is no alias {unknown:.256}."
        )));
    }
    if record.data.aliases.len() > ALIASES_MAX {
        return Err(Exception::invalid_parameter(format!(
            "There can be at most {ALIASES_MAX} aliases."
        )));
    }
    changes.put(&record);
    Ok(store(cx, record.data))
}

/// Handles DescribeImageStore.
pub fn describe_store(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::ImageStore, Exception> {
    Ok(store(cx, rows::settings(cx.state).data))
}

pub fn store(cx: &Context<'_>, settings: RegistrySettings) -> admin::ImageStore {
    let count = |test: &dyn Fn(&BlobPlace) -> bool| -> usize {
        let places = cx.state.table().blob_counts();
        places.filter(|it| test(it.0)).map(|it| *it.1).sum()
    };
    let scans = !settings.scanning.rules.is_empty()
        || settings.scanning.scan_type.as_deref() == Some("ENHANCED");
    let not_applied = [
        (scans, "scanningConfiguration"),
        (
            !settings.replication.rules.is_empty(),
            "replicationConfiguration",
        ),
    ];
    admin::ImageStore {
        registry: amazon_host(cx.arn_scope),
        host: settings.host,
        aliases: settings.aliases.into_iter().collect(),
        blob_count: count(&|_| true),
        bytes: blobs::used_bytes(cx.state),
        quota_bytes: blobs::quota_bytes(cx.state),
        blobs_in_bucket: count(&|it| it.is_in_bucket && blobs::copies_at(cx.state, it) == 0),
        blobs_short_of_copies: count(&|it| blobs::is_short_of_copies(cx.state, it)),
        blobs_missing: count(&|it| !it.is_in_bucket && blobs::copies_at(cx.state, it) == 0),
        not_applied: not_applied
            .iter()
            .filter(|it| it.0)
            .map(|it| it.1.to_owned())
            .collect(),
    }
}

/// CollectLayers: deletes a batch of unused layers without waiting for their grace period. The caller repeats the call until none is left.
pub fn collect(
    cx: &Context<'_>,
    _: IgnoredAny,
    changes: &mut Changes,
) -> Result<admin::CollectedLayers, Exception> {
    let is_unused = |key: &_| cx.state.table().referrer(key).is_none();
    let layers = Record::<Repository>::list(cx.state, "")
        .flat_map(|it| rows::all::<Layer>(cx.state, it.id()));
    let layers: Vec<_> = layers
        .filter(|it| is_unused(&it.key))
        .take(COLLECTED_MAX)
        .collect();
    layers.iter().for_each(|layer| changes.delete(layer));
    Record::<Blob>::list(cx.state, "")
        .filter(|it| is_unused(&it.key))
        .take(COLLECTED_MAX)
        .for_each(|blob| changes.delete(&blob));
    Ok(admin::CollectedLayers {
        layer_count: layers.len(),
    })
}
