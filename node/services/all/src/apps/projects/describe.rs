//! DescribeProjects: the versions, services, volumes and addresses of the projects that the caller may see.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::table::Row;
use quorate_operations::project::{
    self as shown, Endpoint, ProjectList, Query, Service, ServiceState, Specification, Stage,
};
use quorate_resources::elbv2::SHARED_BALANCER;
use quorate_services_base::access::{check, on_cluster};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_ecs::ecs::clusters;

use super::progress::{self, Progress};
use super::row::{Attachments, Project};
use super::{domains, health, mounts, network, ports, versions};
use crate::apps::ingress;

pub(super) fn may_see(cx: &Context<'_>, cluster: &ClusterName) -> bool {
    let cx = cx.for_authorization();
    check(&cx, on_cluster(&cx, "quorate:DescribeProjects", cluster)).is_ok()
}

pub(crate) fn describe(cx: &Context<'_>, query: Query) -> Result<ProjectList, Exception> {
    let cluster = query
        .cluster
        .as_deref()
        .map(|it| clusters::named(cx, Some(it)))
        .transpose()?;
    let only = query.name.as_deref();
    let mut all = BTreeMap::from_iter(
        network::projects_of_vpcs(cx.state, only).map(|it| (it.name.clone(), Record::new("", it))),
    );
    let stored = match only {
        Some(name) => Vec::from_iter(Record::<Project>::get(cx.state, name)),
        None => Vec::from_iter(Record::<Project>::list(cx.state, "")),
    };
    all.extend(stored.into_iter().map(|it| (it.data.name.clone(), it)));
    let is_listed = |it: &Project| query.name.is_some() || !(it.is_down() && it.volumes.is_empty());
    let visible = all.into_values().filter(|it| {
        is_listed(&it.data)
            && cluster.as_ref().is_none_or(|name| *name == it.data.cluster)
            && may_see(cx, &it.data.cluster)
    });
    Ok(ProjectList {
        projects: visible.map(|it| show(cx, it, query.with_details)).collect(),
    })
}

pub(super) fn newest(state: &State, project: &Project) -> Specification {
    let row = project.versions.first().and_then(|it| {
        state
            .table()
            .get(&project.key().part(&it.number.to_string()))
    });
    row.and_then(Row::read).unwrap_or_default()
}

fn show(cx: &Context<'_>, mut record: Record<Project>, with_details: bool) -> shown::Project {
    let specification = newest(cx.state, &record.data);
    if with_details {
        let history = super::row::history(cx.state, &record);
        versions::add_details(cx.state, &history, &mut record.data.versions);
    }
    let in_file = volumes_in_file(cx.state, &record);
    let mut project = record.data;
    if project.versions.is_empty() {
        project.adopt_volumes(cx.state);
    } else {
        project.record_volumes(cx.state);
    }
    let unlisted = project
        .services(cx.state)
        .map(|it| it.key.name.as_str())
        .filter(|name| specification.services.iter().all(|it| it.family != *name));
    let unlisted = Vec::from_iter(unlisted.map(|family| Service {
        name: short_name(&project, family),
        family: family.to_owned(),
        ..Service::default()
    }));
    let published = Vec::from_iter(
        specification
            .services
            .iter()
            .flat_map(|it| &it.ports)
            .map(|it| it.published),
    );
    let of_domains = Vec::from_iter(domains::ports(&specification.services));
    let balancers = [
        (ports::balancer_name(&project), published),
        (SHARED_BALANCER.to_owned(), of_domains),
    ];
    let port_problem = balancers
        .iter()
        .filter(|it| !it.1.is_empty())
        .find_map(|(name, ports)| ingress::listen_problem(cx, name, ports));
    let listed = specification
        .services
        .iter()
        .map(|it| service(cx, &project, it, true));
    let services =
        Vec::from_iter(listed.chain(unlisted.iter().map(|it| service(cx, &project, it, false))));
    shown::Project {
        health: health::of(
            &project,
            &services,
            port_problem.as_ref().is_some_and(|it| it.1),
        ),
        services,
        volumes: volumes(cx.state, &project, &in_file),
        endpoints: endpoints(cx.state, &project, &specification),
        warnings: warnings(cx.state, &project),
        is_port_unreachable: port_problem.as_ref().is_some_and(|it| it.1),
        port_problem: port_problem.map(|it| it.0),
        cluster: project.cluster.to_string(),
        name: project.name,
        written_name: project.written_name,
        versions: project.versions,
        waiting_for: project.work.waiting_for,
    }
}

fn short_name(project: &Project, family: &str) -> String {
    family
        .strip_prefix(&format!("{}-", project.name))
        .unwrap_or(family)
        .to_owned()
}

fn restarts_with(service: &Service) -> Vec<String> {
    let restarting = service.depends_on.iter().filter(|it| it.restarts);
    restarting.map(|it| it.name.clone()).collect()
}

/// The progress to show for a service. `found` is its ECS service, if that exists.
fn shown_progress(
    cx: &Context<'_>,
    project: &Project,
    service: &Service,
    found: Option<&quorate_core::state::Service>,
    is_listed: bool,
) -> Progress {
    let mut progress = deployment_progress(cx, project, service, found, is_listed);
    let is_down = project
        .versions
        .first()
        .is_some_and(|it| it.action == shown::Action::Down);
    if is_down
        && progress.stage != Stage::Stable
        && let Some(why) = found.and_then(|it| progress::why_not_removed(cx, it))
    {
        progress.detail = why;
    }
    progress
}

/// Chooses between a service's progress in the newest version and the current state of its ECS service, `found`.
fn deployment_progress(
    cx: &Context<'_>,
    project: &Project,
    service: &Service,
    found: Option<&quorate_core::state::Service>,
    is_listed: bool,
) -> Progress {
    let is_selected = is_listed
        && project
            .versions
            .first()
            .is_some_and(|newest| newest.only.is_empty() || newest.only.contains(&service.name));
    let of_version = is_selected.then(|| progress::of(cx, project, service));
    let current = found.map(|existing| progress::of_service(cx, project, existing));
    if let Some(of_version) = of_version {
        // After the version has ended, its failure is shown only while the service is not stable.
        let is_stable_now = current
            .as_ref()
            .is_some_and(|now| now.stage == Stage::Stable);
        let is_still_failed = of_version.stage == Stage::Failed && !is_stable_now;
        if project.is_applying() || service.is_job() || is_still_failed {
            return of_version;
        }
    }
    if let Some(current) = current {
        return current;
    }
    if project.completed_jobs.contains_key(&service.family) {
        return Progress::new(Stage::Stable, "");
    }
    let was_deployed = is_listed && project.work.members.contains_key(&service.name);
    if was_deployed {
        return Progress::new(
            Stage::Failed,
            format!("the service {} was deleted", service.family),
        );
    }
    Progress::new(Stage::Pending, "it is not deployed")
}

/// `is_listed` says whether the newest specification has the service.
pub(super) fn service(
    cx: &Context<'_>,
    project: &Project,
    service: &Service,
    is_listed: bool,
) -> ServiceState {
    let found = project
        .service(cx.state, &service.family)
        .filter(|it| project.has(it));
    let progress = shown_progress(cx, project, service, found, is_listed);
    let primary = found.and_then(|it| it.primary());
    let of_task = progress
        .task
        .and_then(|id| cx.state.task(&id))
        .map(|it| &it.definition);
    let id = primary
        .map(|it| &it.definition)
        .or(of_task)
        .or(project.completed_jobs.get(&service.family));
    let image = id
        .and_then(|id| cx.state.definition(id)?.spec.containers.first())
        .map(|it| it.image.as_str());
    let network = primary.and_then(|it| {
        let network =
            crate::apps::steps::revision_members(cx.state.revision(it.id)?).network_configuration;
        network.awsvpc_configuration.is_some().then_some(network)
    });
    let attachments = project
        .attachments
        .get(&service.family)
        .filter(|_| service.has_own_address());
    ServiceState {
        restarts_with: restarts_with(service),
        name: service.name.clone(),
        family: service.family.clone(),
        is_job: service.is_job(),
        task_definition: id.map(|it| cx.arn_scope.definition(it)),
        network_configuration: network
            .or_else(|| attachments.map(Attachments::network_configuration)),
        image: image.unwrap_or(&service.definition.main().image).to_owned(),
        desired_count: found.map_or(0, |it| it.spec.desired_count),
        running_count: found.map_or(0, |it| cx.state.task_counts_of(&it.key).0 as u64),
        stage: progress.stage,
        drift: health::drift(cx, project, service),
        detail: progress.detail,
        task: progress.task.map(|it| it.to_string()),
    }
}

/// The volumes that the project's file has, as far as the cluster knows: those of the services that exist, and those of the
/// versions since the last version that had all services.
fn volumes_in_file(state: &State, record: &Record<Project>) -> BTreeSet<String> {
    let project = &record.data;
    let running = project
        .services(state)
        .filter_map(|it| state.definition(&it.primary()?.definition));
    let mut names = BTreeSet::from_iter(running.flat_map(|it| it.spec.sticky_volumes.clone()));
    let history = super::row::history(state, record);
    for version in &project.versions {
        let services = history
            .get(&version.number)
            .map_or(&[][..], |it| &it.services);
        names.extend(mounts::volumes_of(services).into_keys());
        if !services.is_empty() && version.only.is_empty() {
            break;
        }
    }
    names
}

/// As in Docker Compose, `down --volumes` keeps a volume that is no longer `in_file`.
fn volumes(state: &State, project: &Project, in_file: &BTreeSet<String>) -> Vec<shown::Volume> {
    let mut all = Vec::new();
    for (name, volume) in &project.volumes {
        let holder = state.volume_holder(&project.cluster, name);
        let own = project.mounts.iter().filter(|it| it.source == *name);
        let mounts = Vec::from_iter(own.map(|it| shown::Mount {
            container: it.container.clone(),
            path: it.path.clone(),
        }));
        let is_own = name.starts_with(&format!("{}_", project.name))
            || mounts::other_user(state, project, name).is_none();
        all.push(shown::Volume {
            name: name.clone(),
            source: volume.source.clone(),
            machine: holder.map(|it| it.hostname.to_string()),
            size_bytes: holder.and_then(|it| it.current_record(name)?.bytes),
            is_disposable: !volume.is_external
                && !volume.is_directory()
                && is_own
                && in_file.contains(name),
            mounts,
        });
    }
    all
}

pub(super) fn endpoints(
    state: &State,
    project: &Project,
    specification: &Specification,
) -> Vec<Endpoint> {
    let of_file = project
        .domains
        .iter()
        .map(|(url, route)| (route.family.clone(), url.clone()));
    let remaining = project
        .services(state)
        .filter(|_| project.action() != Some(shown::Action::Down));
    let exposed = remaining.flat_map(|it| {
        domains::routes_to(state, it)
            .into_iter()
            .map(|(url, _)| (it.key.name.to_string(), url))
    });
    let mut all = ports::endpoints(state, project, specification);
    for (family, address) in BTreeSet::from_iter(of_file.chain(exposed)) {
        let listed = specification.services.iter().find(|it| it.family == family);
        all.push(Endpoint {
            service: listed.map_or_else(|| short_name(project, &family), |it| it.name.clone()),
            address,
        });
    }
    all
}

fn warnings(state: &State, project: &Project) -> Vec<String> {
    let of_certificates = project.domains.keys().filter_map(|url| {
        Some(format!(
            "{url}: {}",
            ingress::certificate_problem(state, url)?
        ))
    });
    of_certificates.collect()
}
