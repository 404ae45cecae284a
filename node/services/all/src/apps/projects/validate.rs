//! Validates a submitted specification. The CLI checks the same things with better messages, but any client can submit.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::image_use::split_image;
use quorate_operations::project::{SERVICES_MAX, Service, Specification};
use quorate_resources::extensions::PORTS_MAX;
use quorate_services_base::context::Context;
use quorate_services_base::request::check_size;
use quorate_services_base::shared_rows::image_rows;
use quorate_services_ecs::ecs::unsupported;
use quorate_services_identity::task_secrets;

use super::row::Project;
use super::{definition, invalid, uploads};
use crate::launch::images::missing_image;

const NAME_BYTES_MAX: usize = 62;
const WRITTEN_NAME_BYTES_MAX: usize = 255;
/// With the project's row, a specification must fit into one proposal.
const SPECIFICATION_BYTES_MAX: usize = 400 << 10;
/// The limit once the cluster has added the labels of the image pins.
pub(super) const LABELLED_BYTES_MAX: usize = SPECIFICATION_BYTES_MAX + (32 << 10);
const ORIGIN_BYTES_MAX: usize = 16 << 10;
const DOMAINS_MAX: usize = 100;
const NETWORKS_MAX: usize = 100;
const SCHEDULES_MAX: usize = 100;
/// Every heartbeat of the cluster's agents repeats the host paths.
const PATHS_MAX: usize = 100;
const PATHS_BYTES_MAX: usize = 8 << 10;

/// The paths that agents will look for. Each must be mounted, because only a mount is checked against the submitter's permissions.
fn host_paths(services: &[Service]) -> Result<BTreeSet<String>, Exception> {
    let paths = BTreeSet::from_iter(services.iter().flat_map(Service::host_paths));
    let volumes = services.iter().flat_map(|it| &it.definition.volumes);
    let mounted = BTreeSet::from_iter(volumes.filter_map(|it| it.host_path()));
    match paths.iter().find(|it| !mounted.contains(it.as_str())) {
        Some(path) => Err(invalid(format!(
            "No service mounts the host path {path:.256}."
        ))),
        None => Ok(paths),
    }
}

pub(super) fn names(name: &str, written_name: &str) -> Result<(), Exception> {
    let is_plain = |text: &str, others: &str| {
        text.chars()
            .all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || others.contains(it))
    };
    if !(1..=NAME_BYTES_MAX).contains(&name.len())
        || !is_plain(name, "-")
        || name.trim_matches('-') != name
    {
        return Err(invalid(format!(
            "A project's name must have 1 to {NAME_BYTES_MAX} lower-case letters, digits and inner hyphens."
        )));
    }
    if written_name.len() > WRITTEN_NAME_BYTES_MAX || !is_plain(written_name, "-_") {
        return Err(invalid(format!(
            "A project's written name can have up to {WRITTEN_NAME_BYTES_MAX} lower-case letters, digits, hyphens and underscores."
        )));
    }
    Ok(())
}

pub(super) fn size(specification: &Specification) -> Result<(), Exception> {
    check_size(
        "The project's specification",
        specification,
        SPECIFICATION_BYTES_MAX,
    )?;
    check_size(
        "The project's origin",
        &specification.origin,
        ORIGIN_BYTES_MAX,
    )?;
    let services = &specification.services;
    let paths = host_paths(services)?;
    let counts = [
        ("services", services.len(), SERVICES_MAX),
        (
            "published ports",
            services.iter().map(|it| it.ports.len()).sum(),
            2 * PORTS_MAX,
        ),
        (
            "domains",
            services.iter().map(|it| it.domains.len()).sum(),
            DOMAINS_MAX,
        ),
        (
            "schedules",
            services.iter().map(|it| it.schedules.len()).sum(),
            SCHEDULES_MAX,
        ),
        ("host paths", paths.len(), PATHS_MAX),
        (
            "bytes of host paths",
            paths.iter().map(String::len).sum(),
            PATHS_BYTES_MAX,
        ),
        ("networks", specification.networks.len(), NETWORKS_MAX),
    ];
    match counts.iter().find(|(_, count, max)| count > max) {
        Some((what, count, max)) => Err(invalid(format!(
            "The project has {count} {what}, and the limit is {max}."
        ))),
        None if services.is_empty() => Err(invalid("The project has no services.")),
        None => Ok(()),
    }
}

pub(super) fn services(
    cx: &Context<'_>,
    project: &Project,
    specification: &Specification,
) -> Result<(), Exception> {
    let mut names = BTreeSet::new();
    for service in &specification.services {
        one_service(cx, project, specification, service, &names).map_err(|error| {
            invalid(format!(
                "services.{:.255}: {}",
                service.name,
                error.message()
            ))
        })?;
        names.insert(&service.name);
    }
    Ok(())
}

/// `earlier` has the names of the services that are listed before this service.
fn one_service(
    cx: &Context<'_>,
    project: &Project,
    specification: &Specification,
    service: &Service,
    earlier: &BTreeSet<&String>,
) -> Result<(), Exception> {
    definition::family(service)?;
    let mut completed = service
        .depends_on
        .iter()
        .filter(|it| it.condition == quorate_operations::project::Condition::Completed);
    let is_job = |name: &str| {
        specification
            .services
            .iter()
            .any(|it| it.name == name && it.is_job())
    };
    let checks = [
        (
            completed.all(|it| is_job(&it.name)),
            "a dependency that has to complete must be a job",
        ),
        (
            service.family.starts_with(&format!("{}-", project.name)),
            "the family must start with the project's name",
        ),
        (
            service.definition.family == service.family,
            "the definition must have the service's family",
        ),
        (
            service.definition.tags.is_empty(),
            "the definition cannot have tags",
        ),
        (
            service
                .depends_on
                .iter()
                .all(|it| earlier.contains(&it.name)),
            "a service must be listed after its dependencies",
        ),
        (
            service
                .networks
                .keys()
                .all(|it| specification.networks.contains_key(it)),
            "one of its networks is not declared",
        ),
        (
            service
                .ports
                .iter()
                .all(|it| ["tcp", "udp", "tcp_udp"].contains(&it.protocol.as_str())),
            "a port's protocol must be tcp, udp or tcp_udp",
        ),
        (
            !service.is_job() || service.ports.is_empty() && service.domains.is_empty(),
            "a service that runs once cannot have ports or domains",
        ),
        (
            !service.is_job() || service.schedules.is_empty(),
            "a service that another service waits for cannot have a schedule",
        ),
        (
            cx.state.is_migrated()
                || service.schedules.is_empty()
                    && service.domains.iter().all(|it| it.proxying.is_default()),
            "schedules and the settings of domains need upgraded nodes; see `quorate upgrade plan`",
        ),
    ];
    if let Some((_, problem)) = checks.iter().find(|it| !it.0) {
        return Err(invalid(*problem));
    }
    let input = crate::find("quorate", "ValidateTaskDefinition")?
        .input(&crate::json_body(&service.definition))?;
    unsupported::validate(cx, input).map(drop)
}

/// Checks that no name, port or domain is used twice.
pub(super) fn uniqueness(specification: &Specification) -> Result<(), Exception> {
    let mut taken = BTreeSet::new();
    for service in &specification.services {
        let ports = service.ports.iter().flat_map(|port| {
            port.protocols()
                .map(|it| format!("{it} port {}", port.published))
        });
        let names = [
            format!("name {}", service.name.to_lowercase()),
            format!("family {}", service.family),
        ];
        let schedules = service
            .schedules
            .iter()
            .map(|it| format!("schedule {}", it.name));
        let mut claims = ports.chain(names).chain(schedules).chain(
            service
                .domains
                .iter()
                .map(|it| format!("domain {}", it.url)),
        );
        if let Some(twice) = claims.find(|it| !taken.insert(it.clone())) {
            return Err(invalid(format!(
                "services.{:.255}: another service of the project has the {twice:.300}.",
                service.name
            )));
        }
    }
    Ok(())
}

/// Names an upload of the project that the specification needs and the cluster does not have.
pub(super) fn missing_upload(
    cx: &Context<'_>,
    project: &str,
    specification: &Specification,
) -> Option<String> {
    let is_own = |repository: &str| {
        repository == uploads::files_repository(project)
            || repository.starts_with(&uploads::builds_prefix(project))
    };
    let is_missing = |image: &&str| {
        split_image(image).is_some_and(|(_, repository, reference)| {
            is_own(repository) && image_rows::image(cx.state, repository, reference).is_none()
        })
    };
    let prefix = uploads::secrets_prefix(project);
    let mut secrets = uploads::secret_references(specification).filter(|it| it.contains(&prefix));
    let secret =
        secrets.find(|it| task_secrets::resolve(cx.state, cx.arn_scope, cx.keychain, it).is_err());
    uploads::images(specification)
        .find(is_missing)
        .or(secret)
        .map(str::to_owned)
}

/// Refuses to stop a service for an image that the cluster's registry lacks. [`missing_upload`] checks the project's own builds.
pub(super) fn new_images(
    cx: &Context<'_>,
    project: &str,
    service: &Service,
    wanted: &definition::Wanted,
) -> Result<(), Exception> {
    if !service.stops_first || service.is_job() {
        return Ok(());
    }
    let builds = uploads::builds_prefix(project);
    match missing_image(cx, &wanted.running, &wanted.definition, Some(&builds)) {
        Some(why) => Err(invalid(format!("services.{}.image: {why}", service.name))),
        None => Ok(()),
    }
}

/// Refuses to remove a running service just because `--profile` was forgotten.
pub(super) fn profiles(
    cx: &Context<'_>,
    project: &Project,
    specification: &Specification,
) -> Result<(), Exception> {
    let mut disabled = specification.disabled.iter();
    if let Some(name) = disabled.find(|it| {
        project
            .service(cx.state, it)
            .is_some_and(|it| project.has(it) && it.spec.desired_count > 0)
    }) {
        return Err(invalid(format!(
            "The service {name} exists, and none of its profiles is enabled. Keep it with --profile, or remove it from the file."
        )));
    }
    Ok(())
}
