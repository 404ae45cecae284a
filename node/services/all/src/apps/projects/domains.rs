//! The host names of a project's services, on the load balancer that all projects share.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::ServiceKey;
use quorate_core::state;
use quorate_operations as api;
use quorate_operations::project::Service;
use quorate_resources::elbv2::{IMPLICIT_MATCHER, TargetGroup};

use super::invalid;
use super::pass::{Flow, Pass};
use super::row::Route;
use crate::apps::ingress::{self, Backend};

/// The ports of the shared load balancer that the services' domains use.
pub(super) fn ports<'a>(services: impl IntoIterator<Item = &'a Service>) -> BTreeSet<u16> {
    let domains = services.into_iter().flat_map(|it| &it.domains);
    domains
        .filter_map(|it| Some(ingress::Address::parse(&it.url)?.port))
        .collect()
}

/// The URLs that lead to a service, each with the ARN of its target group. Those of `quorate service expose` are included.
pub(super) fn routes_to(state: &State, service: &state::Service) -> Vec<(String, String)> {
    let revision = service.primary().and_then(|it| state.revision(it.id));
    let targets = revision.iter().flat_map(|it| &it.spec.balancing.targets);
    targets
        .flat_map(|it| {
            ingress::urls_of(state, &it.group)
                .into_iter()
                .map(|url| (url, it.group.clone()))
        })
        .collect()
}

impl Pass<'_> {
    /// Reports the service's URLs that the file does not set, including those whose target group the service has lost.
    pub(super) fn note_other_routes(&mut self, service: &state::Service) {
        let ServiceKey { cluster, name } = &service.key;
        let attached = routes_to(&self.steps.state, service);
        for (url, _) in &attached {
            if !self.project.domains.contains_key(url) {
                self.drift.push(format!(
                    "{name} is also served at {url}, which the file does not set. That URL is kept."
                ));
            }
        }
        for group in ingress::groups_named_for(&self.steps, &service.key) {
            for url in ingress::urls_of(&self.steps.state, &group.data.target_group_arn) {
                let is_lost = !self.project.domains.contains_key(&url)
                    && attached.iter().all(|it| it.0 != url);
                let Some(address) = ingress::Address::parse(&url).filter(|_| is_lost) else {
                    continue;
                };
                let tls = if address.has_tls { " --tls" } else { "" };
                // A route without a host name is shown with the DNS name of the balancer.
                let host = if address.host.ends_with(".elb.internal") {
                    String::new()
                } else {
                    format!(" --host '{}'", address.host)
                };
                let flags = format!(
                    "{host}{tls} --port {} --container-port {}",
                    address.port, group.data.port
                );
                self.drift.push(format!("{url} no longer reaches {name}. To restore it, run `quorate service expose {name} --cluster {cluster}{flags}`."));
            }
        }
    }

    pub(super) fn remove_domain(&mut self, url: &str, group: &str) {
        if ingress::urls_of(&self.steps.state, group)
            .iter()
            .any(|it| it == url)
        {
            self.list("remove", "domain", url);
            ingress::remove_route(&mut self.steps, group, url);
        }
        self.project.domains.remove(url);
        self.project.retired_groups.insert(group.to_owned());
    }

    /// The existing domains of the services that this version concerns.
    pub(super) fn affected_domains(&self) -> BTreeMap<String, Route> {
        let selected = self.selected();
        let mut all = self.project.domains.clone();
        all.retain(|_, route| {
            self.only().is_empty() || selected.iter().any(|it| it.family == route.family)
        });
        all
    }

    /// Removes the domains that have left the file, or that now lead to another service.
    pub(super) fn remove_old_domains(&mut self) {
        for (url, route) in self.affected_domains() {
            let services = self
                .specification
                .services
                .iter()
                .filter(|it| it.family == route.family);
            if !services.flat_map(|it| &it.domains).any(|it| it.url == url) {
                self.remove_domain(&url, &route.group);
            }
        }
    }

    /// Maps the container ports of a service's domains to the ports after which their target groups are named. A domain keeps its
    /// group when its port changes, so that the old tasks serve it until the new tasks are healthy.
    fn group_ports(&self, service: &Service) -> BTreeMap<u16, u16> {
        let own = BTreeMap::from_iter(
            service
                .domains
                .iter()
                .map(|it| (it.container_port, it.container_port)),
        );
        let mut kept = own.clone();
        kept.extend(service.domains.iter().filter_map(|it| {
            Some((
                it.container_port,
                self.project.domains.get(&it.url)?.group_port,
            ))
        }));
        if BTreeSet::from_iter(kept.values()).len() == kept.len() {
            kept
        } else {
            own
        }
    }

    pub(super) fn ensure_domains(&mut self) -> Flow {
        for service in self
            .selected()
            .into_iter()
            .filter(|it| !it.domains.is_empty())
        {
            let name = service
                .family
                .parse()
                .map_err(|_| invalid("The name of a service is not valid."))?;
            let key = ServiceKey {
                cluster: self.project.cluster.clone(),
                name,
            };
            let group_ports = self.group_ports(service);
            for domain in &service.domains {
                let group_port = group_ports[&domain.container_port];
                self.commit_if_full()?;
                let attachments = self
                    .project
                    .attachments
                    .entry(service.family.clone())
                    .or_default();
                let backend = Backend {
                    service: &key,
                    is_awsvpc: service.has_own_address(),
                    container_port: group_port,
                    health_path: domain.health_path.as_deref(),
                    security_groups: &attachments.security_groups,
                };
                let before = self.steps.state.clone();
                let group = ingress::expose(&mut self.steps, &backend, &domain.url)?;
                let balancer = ingress::balancer(&mut self.steps, false)?;
                Backend {
                    container_port: domain.container_port,
                    ..backend
                }
                .admit(&mut self.steps, &balancer)?;
                if attachments.targets.iter().all(|it| it.0 != group) {
                    attachments
                        .targets
                        .push((group.clone(), domain.container_port));
                }
                self.configure_group(service, domain.container_port, &group)?;
                if before.table().revision() != self.steps.state.table().revision() {
                    let existed = ingress::urls_of(&before, &group).contains(&domain.url);
                    let label = format!(
                        "{} to {}:{}",
                        domain.url, service.name, domain.container_port
                    );
                    self.list(if existed { "update" } else { "create" }, "domain", &label);
                }
                let route = Route {
                    family: service.family.clone(),
                    container_port: domain.container_port,
                    group_port,
                    group: group.clone(),
                };
                let replaced = self.project.domains.insert(domain.url.clone(), route);
                self.project
                    .retired_groups
                    .extend(replaced.map(|it| it.group).filter(|it| *it != group));
            }
        }
        Ok(())
    }

    /// Applies the settings of the domains that lead to a container port.
    fn configure_group(&mut self, service: &Service, port: u16, group: &str) -> Flow {
        if service.profile().is_none() {
            return Ok(());
        }
        let domains = |of: &Service| {
            Vec::from_iter(
                of.domains
                    .iter()
                    .filter(|it| it.container_port == port)
                    .cloned(),
            )
        };
        let has_path = |of: &Service| domains(of).iter().any(|it| it.health_path.is_some());
        let is_implicit = ingress::by_arn::<TargetGroup>(&self.steps.state, group)
            .is_some_and(|it| it.data.has_implicit_check());
        if !is_implicit
            && !has_path(service)
            && self.earlier(&service.family).into_iter().any(has_path)
        {
            let body = api::elbv2::ModifyTargetGroup {
                target_group_arn: group.to_owned(),
                health_check_path: "/".into(),
                matcher: Some(api::elbv2::Matcher {
                    http_code: IMPLICIT_MATCHER.to_owned(),
                }),
                ..Default::default()
            };
            self.steps.write(&body)?;
        }
        let settings = domains(service)
            .into_iter()
            .map(|it| it.proxying)
            .find(|it| !it.is_default());
        Ok(ingress::set_proxying(
            &mut self.steps,
            group,
            &settings.unwrap_or_default(),
        )?)
    }

    /// Whether the target group has lost its last domain.
    pub(super) fn is_retired(&self, group: &str) -> bool {
        let table = self.steps.state.table();
        let is_used = quorate_core::balancing::rows::key(group)
            .is_some_and(|key| table.referrer(&key).is_some());
        self.project.retired_groups.contains(group) && !is_used
    }

    pub(super) fn prune_domain_groups(&mut self) {
        for group in std::mem::take(&mut self.project.retired_groups) {
            self.steps.remove(&api::elbv2::DeleteTargetGroup {
                target_group_arn: group,
            });
        }
    }
}
