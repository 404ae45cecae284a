//! Reads Traefik's labels as domains.
//!
//! A router is applied only if that admits no request which Traefik would refuse. A router with a restriction, such as a password
//! or a path, therefore also keeps every other router from serving its host names.

use std::collections::{BTreeMap, BTreeSet};

use super::domains::{Site, is_host, publisher};
use super::item::Result;
use super::{Options, Project, Service};

const ROUTERS: &str = "traefik.http.routers.";
const PLAIN_ENTRY_POINTS: [&str; 3] = ["web", "http", "insecure"];
const TLS_ENTRY_POINTS: [&str; 5] = ["websecure", "web-secure", "web-secured", "https", "secure"];
/// The kinds of middleware that do not decide who gets in.
const HARMLESS_MIDDLEWARES: [&str; 5] = [
    "redirectscheme",
    "compress",
    "retry",
    "buffering",
    "headers",
];
/// The routers of a project are compared with each other.
const LABELS_MAX: usize = 5000;

struct Router<'a> {
    site: &'a Site,
    /// The start of the keys of the router's labels.
    prefix: String,
    /// The host names in the rule. Empty if the rule may match any host.
    hosts: Vec<String>,
    has_tls: bool,
    /// Whether the router never sees HTTPS requests.
    is_plain_only: bool,
    /// Whether the router only redirects to HTTPS.
    is_redirect: bool,
    /// The label without which the router would admit more requests.
    restriction: Option<String>,
}

/// Parses a rule that has only `Host` matchers, which `||` joins.
fn hosts(rule: &str) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for matcher in rule.split("||") {
        let names = matcher
            .trim()
            .trim_start_matches([' ', '('])
            .trim()
            .strip_prefix("host(")?
            .trim_end_matches([' ', ')']);
        all.extend(names.split(',').map(|it| {
            it.trim()
                .trim_matches(['`', '"'])
                .trim_end_matches('.')
                .to_owned()
        }));
    }
    all.iter().all(|it| is_host(it)).then_some(all)
}

/// The host names to which a rule is limited, even if it has other matchers. Empty if the rule may match any host.
fn limiting_hosts(rule: &str) -> Vec<String> {
    if let Some(all) = hosts(rule) {
        return all;
    }
    // A `Host` matcher limits the whole rule only if every request must match it.
    let has_negated_group = rule
        .split('!')
        .skip(1)
        .any(|negated| negated.trim_start().starts_with('('));
    if rule.contains("||") || has_negated_group {
        return Vec::new();
    }
    rule.split("&&").find_map(hosts).unwrap_or_default()
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(|it| {
            it.trim()
                .trim_end_matches("@docker")
                .trim_end_matches("@swarm")
        })
        .filter(|it| !it.is_empty())
}

/// The kinds of the harmless middlewares that the project defines, by name. Any other middleware has an empty kind.
fn middlewares(sites: &[Site]) -> BTreeMap<&str, &str> {
    let mut all = BTreeMap::new();
    let keys = sites.iter().flat_map(|it| it.labels.keys());
    for (name, option) in keys.filter_map(|it| {
        it.strip_prefix("traefik.http.middlewares.")?
            .split_once('.')
    }) {
        let kind = option.split('.').next().unwrap_or_default();
        let filters = option.contains("customrequestheaders") || option.contains("allowedhosts");
        let known = all.entry(name).or_insert(kind);
        if filters || !HARMLESS_MIDDLEWARES.contains(&kind) {
            *known = "";
        }
    }
    all
}

impl<'a> Router<'a> {
    fn read(site: &'a Site, name: &str, middlewares: &BTreeMap<&str, &str>) -> Self {
        let prefix = format!("{ROUTERS}{name}.");
        let own =
            BTreeMap::from_iter(site.labels.iter().filter_map(|(key, value)| {
                Some((key.strip_prefix(&prefix)?, value.to_lowercase()))
            }));
        let get = |key: &str| own.get(key).map_or("", String::as_str);
        let kinds = Vec::from_iter(
            words(get("middlewares")).map(|it| middlewares.get(it).copied().unwrap_or_default()),
        );
        let entry_points = Vec::from_iter(words(get("entrypoints")));
        let has_tls_label = own
            .iter()
            .any(|(key, value)| key.starts_with("tls") && value != "false");
        let has_tls = has_tls_label || entry_points.iter().any(|it| TLS_ENTRY_POINTS.contains(it));
        // A middleware that is unknown or not harmless has an empty kind.
        let has_restricting_middleware = kinds.contains(&"");
        let is_public =
            |it: &&str| PLAIN_ENTRY_POINTS.contains(it) || TLS_ENTRY_POINTS.contains(it);
        let rule = get("rule");
        let restricts = |key: &&str| match *key {
            "rule" => hosts(rule).is_none(),
            "middlewares" => has_restricting_middleware,
            "entrypoints" => !entry_points.iter().any(is_public),
            "service" => words(get("service")).any(|it| it.contains('@')),
            "tls" | "tls.certresolver" | "priority" => false,
            other => !other.starts_with("tls.domains") && !other.starts_with("observability."),
        };
        // The rule is checked even if its label is missing, because an empty rule names no host.
        let restriction = own
            .keys()
            .copied()
            .chain(["rule"])
            .find(restricts)
            .map(|key| format!("{prefix}{key}"));
        Self {
            site,
            hosts: limiting_hosts(rule),
            has_tls,
            is_plain_only: !has_tls
                && !entry_points.is_empty()
                && entry_points.iter().all(is_public),
            is_redirect: !has_tls
                && kinds.contains(&"redirectscheme")
                && !has_restricting_middleware,
            restriction,
            prefix,
        }
    }

    /// The restriction by which this router may refuse requests that `other` matches.
    fn restriction_of(&self, other: &Self) -> Option<&String> {
        let shares_host =
            self.hosts.is_empty() || self.hosts.iter().any(|host| other.hosts.contains(host));
        let differs_in_scheme = self.is_plain_only && other.has_tls;
        if !shares_host || differs_in_scheme {
            return None;
        }
        self.restriction.as_ref()
    }

    /// Finds a label of the router's Traefik service.
    fn service_label(&self, option: &str) -> Result<Option<(&'a String, &'a String)>> {
        let labels = &self.site.labels;
        let names = BTreeSet::from_iter(
            labels
                .keys()
                .filter_map(|it| it.strip_prefix("traefik.http.services.")?.split('.').next()),
        );
        let named = labels
            .get(&format!("{}service", self.prefix))
            .and_then(|it| words(it).next())
            .map(str::to_lowercase);
        let name = match &named {
            Some(name) if names.contains(name.as_str()) => name.as_str(),
            None if names.len() <= 1 => names.first().copied().unwrap_or_default(),
            _ => {
                return Err(format!(
                    "{}service must name a service in the same labels",
                    self.prefix
                ));
            }
        };
        Ok(labels.get_key_value(&format!(
            "traefik.http.services.{name}.loadbalancer.{option}"
        )))
    }

    /// Adds the router's domains, and returns the keys of the labels that this applies.
    fn apply(
        &self,
        all: &[Self],
        services: &mut [Service],
        options: &Options,
    ) -> Result<Vec<String>> {
        if let Some(label) = self
            .restriction
            .as_ref()
            .or_else(|| all.iter().find_map(|it| it.restriction_of(self)))
        {
            return Err(format!(
                "{label} is not supported, and ignoring it could admit more requests; do that work in the application or in a proxy service, and remove the label"
            ));
        }
        if let Some((key, _)) = self
            .service_label("server.scheme")?
            .filter(|it| it.1 != "http")
        {
            return Err(format!("{key} must be http"));
        }
        let label = self.service_label("server.port")?;
        let port = label
            .map(|(key, value)| {
                value
                    .parse::<std::num::NonZeroU16>()
                    .map_err(|_| format!("{key} is not a port"))
            })
            .transpose()?;
        let scheme = if self.has_tls { "https" } else { "http" };
        for host in BTreeSet::from_iter(&self.hosts) {
            self.site.serve(
                services,
                format!("{scheme}://{host}"),
                port.map(u16::from),
                Default::default(),
                options,
            )?;
        }
        let own =
            ["rule", "entrypoints", "tls", "service"].map(|it| format!("{}{it}", self.prefix));
        Ok(own
            .into_iter()
            .chain(label.map(|it| it.0.clone()))
            .chain(["traefik.enable".to_owned()])
            .collect())
    }

    /// Whether this is a plain HTTP router whose host names all have an HTTPS router in the same service.
    fn has_tls_twin(&self, all: &[Self]) -> bool {
        let is_covered = |host| {
            all.iter()
                .any(|it| it.has_tls && it.site.name == self.site.name && it.hosts.contains(host))
        };
        !self.has_tls && !self.hosts.is_empty() && self.hosts.iter().all(is_covered)
    }
}

/// Why no label can be applied. A project's own Traefik may have restrictions in its configuration, which is not read.
fn obstacle(services: &[Service]) -> Option<String> {
    let is_traefik = |service: &&Service| {
        let image = &service.definition.main().image;
        image
            .rsplit('/')
            .next()
            .and_then(|it| it.split([':', '@']).next())
            == Some("traefik")
    };
    if let Some(proxy) = services.iter().find(is_traefik) {
        return Some(format!(
            "the service {} runs Traefik, which cannot discover tasks; remove that service, and the shared load balancer serves the Host rules on ports 80 and 443",
            proxy.name
        ));
    }
    let other = publisher(services, 80).or_else(|| publisher(services, 443))?;
    Some(format!(
        "the shared load balancer needs ports 80 and 443; remove them from the `ports` of {}",
        other.name
    ))
}

fn is_enabled(site: &Site) -> bool {
    site.labels
        .get("traefik.enable")
        .is_none_or(|it| matches!(&*it.to_lowercase(), "true" | "t" | "1"))
}

/// The routers of all enabled sites, except the routers that only redirect to HTTPS.
fn read_routers(sites: &[Site]) -> Vec<Router<'_>> {
    let middlewares = middlewares(sites);
    let mut routers = Vec::new();
    for site in sites.iter().filter(|site| is_enabled(site)) {
        let names = BTreeSet::from_iter(
            site.labels
                .keys()
                .filter_map(|key| key.strip_prefix(ROUTERS)?.split('.').next()),
        );
        for name in names {
            let router = Router::read(site, name, &middlewares);
            if !router.is_redirect {
                routers.push(router);
            }
        }
    }
    routers
}

/// Adds the domains of the sites' routers to the project, and a note for each label that is not applied.
pub(super) fn add(project: &mut Project, sites: &[Site], options: &Options) -> Result<()> {
    if sites.iter().map(|it| it.labels.len()).sum::<usize>() > LABELS_MAX {
        return Err(format!(
            "a project can have at most {LABELS_MAX} Traefik labels"
        ));
    }
    let obstacle = obstacle(&project.services).or_else(|| options.traefik_obstacle.clone());
    let routers = read_routers(sites);
    for site in sites.iter().filter(|site| is_enabled(site)) {
        let path = format!("services.{}.labels", site.name);
        let mut unapplied = BTreeSet::from_iter(site.labels.keys().cloned());
        let mut problems = Vec::new();
        for router in &routers {
            if router.site.name != site.name || router.has_tls_twin(&routers) {
                continue;
            }
            // A service that has x-quorate gets no domains from its routers.
            if site.is_declared() {
                if let Some(label) = &router.restriction {
                    project.notes.risks.insert(format!(
                        "{path}: x-quorate serves every request, without {label}; remove the label if that is intended"
                    ));
                }
                continue;
            }
            let outcome = match &obstacle {
                Some(why) => Err(why.clone()),
                None => router.apply(&routers, &mut project.services, options),
            };
            match outcome {
                Ok(applied) => unapplied.retain(|key| !applied.contains(key)),
                Err(why) => problems.push(format!(
                    "{path}: {}rule is not served, because {why}",
                    router.prefix
                )),
            }
        }
        let has_unapplied = |start: &str| unapplied.iter().any(|key| key.starts_with(start));
        let is_silently_unserved =
            problems.is_empty() && unapplied.len() == site.labels.len() && !site.is_declared();
        let expects_http = has_unapplied("traefik.http.") || has_unapplied("traefik.frontend.");
        if has_unapplied("traefik.tcp.") || (is_silently_unserved && expects_http) {
            problems.push(format!("{path}: only HTTP routers with a Host rule are served; publish a port, or add x-quorate"));
        }
        // A service with a published port can be reached without its routers.
        if site.has_ports {
            project.notes.harmless.extend(problems);
        } else {
            project.notes.risks.extend(problems);
        }
        for key in &unapplied {
            let note = format!("{path}.{key}: not applied");
            project.notes.harmless.insert(note);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::limiting_hosts;

    #[test]
    fn a_host_limits_a_rule_only_if_every_request_must_match_it() {
        assert_eq!(
            limiting_hosts("!path(`/x`) && host(`b.example`)"),
            ["b.example"]
        );
        for negation in ["!", "! ", "!\t"] {
            let rule = format!("{negation}(path(`/x`) && host(`b.example`))");
            assert!(limiting_hosts(&rule).is_empty(), "{rule}");
        }
    }
}
