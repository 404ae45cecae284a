//! Waits until the URL of an exposed service answers, and otherwise finds the step that fails.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use quorate_client::{Client, ClientError};
use quorate_operations::{admin, ecs, project};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

use crate::escape;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

/// The time within which proxies report that a port is in use. An earlier fetch could get its response from the other program on that port.
const REPORT_DELAY: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
const FETCH_LIMIT: Duration = Duration::from_secs(10);
/// How long fetching the URL may keep failing after the certificate and a target are ready.
const READY_LIMIT: Duration = Duration::from_secs(20);
/// After a change of the ACME settings, a failed order is repeated within this time.
const REORDER_LIMIT: Duration = Duration::from_secs(30);
const ADDRESSES_MAX: usize = 3;

/// Converts an error of ExposeService or LaunchService.
pub(crate) fn refusal(error: ClientError) -> Failure {
    match error {
        ClientError::Exception { code, message, .. } if code == admin::INVALID_USAGE => {
            Failure::new(Exit::Usage, message)
        }
        ClientError::Exception { code, message, .. } if code == project::ADDRESS_IN_USE => {
            Failure::new(Exit::PortTaken, message).next(
                "choose another --host or --port; `quorate lb describe quorate` shows the rules",
            )
        }
        other => other.into(),
    }
}

/// An exposed service and the URL at which it should respond.
pub(crate) struct Site<'a> {
    pub(crate) client: &'a Client,
    pub(crate) service: &'a ecs::Service,
    pub(crate) url: &'a str,
    /// Whether a target group was attached after `service` was read. The group is detached if a new task fails.
    pub(crate) has_new_group: bool,
}

pub(crate) struct Fetched {
    pub(crate) address: IpAddr,
    pub(crate) status: u16,
    /// Whether this machine resolves the host name to the load balancer.
    pub(crate) resolves: bool,
}

impl Site<'_> {
    /// Polls until the certificate and a target are ready and the URL answers. `limit` counts from `began`.
    pub(crate) async fn wait(&self, began: Instant, limit: Duration) -> Result<Fetched, Failure> {
        let mut first_failed_fetch: Option<Instant> = None;
        let mut shown = String::new();
        let mut failed_before = None;
        sleep(REPORT_DELAY.saturating_sub(began.elapsed())).await;
        loop {
            let route = self.route().await?;
            if let Some(problem) = route.port_problem {
                return Err(Failure::new(Exit::PortTaken, problem)
                    .next("remove the cause, or choose another --port"));
            }
            let certificate = certificate_wait(&route, began.elapsed() >= REORDER_LIMIT)?;
            // The targets are checked even while the certificate is pending, so a failed task ends the wait at once.
            let target = self.target_wait(&route, &mut failed_before).await?;
            let waiting = if let Some(why) = certificate.or(target) {
                first_failed_fetch = None;
                why
            } else {
                let why = match fetch(&route).await {
                    Ok(fetched) => return Ok(fetched),
                    Err(why) => why,
                };
                let failing_since = *first_failed_fetch.get_or_insert_with(Instant::now);
                if failing_since.elapsed() >= READY_LIMIT {
                    return Err(unreachable(&route, &why));
                }
                why
            };
            if began.elapsed() >= limit {
                return Err(Failure::new(
                    Exit::WaitTimedOut,
                    format!("the service does not answer yet: {waiting}"),
                )
                .next("run the command again to keep waiting"));
            }
            if waiting != shown {
                eprint!("{}", escape::lines(&format!("waiting: {waiting}\n")));
                shown = waiting;
            }
            sleep(POLL).await;
        }
    }

    /// Reads the state of the route.
    pub(crate) async fn route(&self) -> Result<admin::ServiceRoute, Failure> {
        let body = admin::DescribeServiceRoute {
            cluster: Some(self.service.cluster_arn.clone()),
            service: self.service.service_name.clone(),
            url: self.url.to_owned(),
        };
        Ok(self.client.request(&body).await?)
    }

    /// Returns a progress message while no target is healthy. `failed_before` stores the number of failed tasks at the first call.
    async fn target_wait(
        &self,
        route: &admin::ServiceRoute,
        failed_before: &mut Option<i64>,
    ) -> Result<Option<String>, Failure> {
        if route.has_healthy_target {
            return Ok(None);
        }
        let body = ecs::DescribeServices::one(&self.service.cluster_arn, &self.service.service_arn);
        let service = self
            .client
            .request(&body)
            .await?
            .services
            .pop()
            .unwrap_or_default();
        let mut events = service.events.iter().map(|event| event.message.as_str());
        let newest = events.clone().next().unwrap_or_default();
        let failed = service.deployments.first().map_or(0, |it| it.failed_tasks);
        if service.desired_count == 0 {
            return Err(Failure::new(
                Exit::Failed,
                "the service is behind the balancer, but its desired count is 0",
            )
            .next("raise the service's desired count, and run the command again"));
        }
        if failed > *failed_before.get_or_insert(failed) {
            // Detach the new target group. Otherwise the service would keep replacing tasks that fail the group's health checks.
            let before = &self.service.load_balancers;
            let mut outcome = "";
            if self.has_new_group {
                outcome = ", so the service was rolled back to its earlier load balancers";
                self.client
                    .request(&ecs::UpdateService {
                        cluster: service.cluster_arn.clone(),
                        service: service.service_arn.clone(),
                        load_balancers: Some(
                            before.iter().map(|target| target.value.clone()).collect(),
                        ),
                        ..Default::default()
                    })
                    .await?;
            }
            let why = events
                .find(|message| message.contains("unhealthy"))
                .unwrap_or(newest);
            return Err(Failure::new(Exit::Failed, format!("a new task has failed{outcome}: {why}"))
                .next("check that the container listens on all addresses at --container-port, or set --health-path"));
        }
        Ok(Some(format!(
            "no task is healthy yet: {}",
            route.target_problem.as_deref().unwrap_or(newest)
        )))
    }
}

/// Returns why the certificate is not ready, if it is not. A failed order is an error only if `is_late`, because the failure
/// may predate a correction of the settings.
fn certificate_wait(route: &admin::ServiceRoute, is_late: bool) -> Result<Option<String>, Failure> {
    match &route.certificate_failure {
        None => Ok(route
            .is_certificate_pending
            .then(|| "the certificate is not issued yet".to_owned())),
        Some(why) if !is_late => Ok(Some(format!(
            "the last order of the certificate failed: {why}"
        ))),
        Some(why) => {
            let next = format!(
                "check `quorate lb configure`, and that the CA can reach {} on port 80; the order is repeated, with growing pauses",
                route.host
            );
            Err(Failure::new(
                Exit::Failed,
                format!("the certificate was not issued: {why}"),
            )
            .next(next))
        }
    }
}

fn unreachable(route: &admin::ServiceRoute, why: &str) -> Failure {
    let advice = if route.addresses.is_empty() {
        "`quorate lb configure` shows an administrator which instances serve load balancers"
            .to_owned()
    } else {
        format!(
            "check that the balancer's security groups and the instances' firewalls let this machine reach port {}",
            route.port
        )
    };
    Failure::new(Exit::Failed, format!("a task is healthy, but {why}"))
        .next(format!("{advice}; --detach skips this check"))
}

/// The addresses of `name` on this machine. The list is empty if the lookup fails or times out.
async fn resolve(name: &str, port: u16) -> Vec<IpAddr> {
    if name.ends_with(".localhost") {
        return vec![Ipv4Addr::LOCALHOST.into()];
    }
    match timeout(REPORT_DELAY, lookup_host((name.to_owned(), port))).await {
        Ok(Ok(sockets)) => sockets.map(|socket| socket.ip()).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Whether a response counts as an error of the load balancer. Any other response counts as the service's, whatever its status.
fn is_balancer_error(status: u16, body: &[u8]) -> bool {
    matches!(status, 421 | 502..=504)
        || body == quorate_resources::elbv2::NOT_EXPOSED.as_bytes()
        || body == b"403 Forbidden\n"
}

/// Fetches the URL. The ingress instances are tried before DNS, because the name may still point to where the service ran before.
///
/// The first response decides. The address from DNS is tried only if every fetch before it has timed out. If no address
/// responds, the error describes the first failure.
async fn fetch(route: &admin::ServiceRoute) -> Result<Fetched, String> {
    let ingress = &route.addresses;
    let name = route.host.replace(['*', '?'], "a");
    let resolved = resolve(&name, route.port).await;
    let from_dns = resolved
        .iter()
        .find(|address| address.is_ipv4() && !ingress.contains(address));
    let mut first_failure = None;
    let mut is_refused = false;
    for &address in ingress.iter().take(ADDRESSES_MAX).chain(from_dns) {
        let is_from_dns = !ingress.contains(&address);
        if is_from_dns && is_refused {
            break;
        }
        let socket = SocketAddr::new(address, route.port);
        let failure = match timeout(
            FETCH_LIMIT,
            quorate_dataplane::fetch(socket, &name, route.tls),
        )
        .await
        {
            Ok(Ok((status, body))) => {
                if is_balancer_error(status, &body) {
                    return Err(format!("{socket} answers {status}"));
                }
                let resolves = resolved.contains(&address)
                    || resolved.iter().any(|other| ingress.contains(other));
                return Ok(Fetched {
                    address,
                    status,
                    resolves,
                });
            }
            Ok(Err(error)) => {
                is_refused = true;
                format!("{socket} cannot be fetched: {error}")
            }
            Err(_) => format!("{socket} does not answer"),
        };
        first_failure.get_or_insert(failure);
    }
    Err(first_failure
        .unwrap_or_else(|| format!("{name} does not resolve, and no ingress instance is known")))
}
