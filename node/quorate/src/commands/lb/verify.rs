//! Waits until the URL of an exposed service answers, and otherwise finds the step that fails.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use quorate_client::{Client, ClientError};
use quorate_responses::{admin, ecs, elbv2};
use serde_json::json;
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

use super::{elb, provision};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::response::Typed;

/// The time within which proxies report that a port is in use. An earlier fetch could get its response from the other program on that port.
const REPORT_DELAY: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(500);
const FETCH_LIMIT: Duration = Duration::from_secs(10);
/// How long fetching the URL may keep failing after the certificate and a target are ready.
const READY_LIMIT: Duration = Duration::from_secs(20);
/// After a change of the ACME settings, a failed order is repeated within this time.
const REORDER_LIMIT: Duration = Duration::from_secs(30);
const ADDRESSES_MAX: usize = 3;
const NOT_ISSUED: &str = "The certificate is not issued yet.";

/// An exposed service and the URL at which it should respond.
pub(crate) struct Site<'a> {
    pub(crate) client: &'a Client,
    /// The service as it was before the target group was attached.
    pub(crate) service: &'a ecs::Service,
    pub(crate) group: &'a str,
    pub(crate) name: &'a str,
    pub(crate) port: u16,
    pub(crate) certificate: Option<&'a str>,
}

pub(crate) struct Fetched {
    pub(crate) address: IpAddr,
    pub(crate) status: u16,
    /// Whether this machine resolves the host name to the load balancer.
    pub(crate) resolves: bool,
}

impl Site<'_> {
    pub(crate) async fn wait(&self, began: Instant, limit: Duration) -> Result<Fetched, Failure> {
        let (mut ready_at, mut shown, mut failed_before) = (None, String::new(), None);
        sleep(REPORT_DELAY.saturating_sub(began.elapsed())).await;
        loop {
            let addresses = self.addresses().await?;
            let waiting = match self.certificate_wait(began.elapsed() >= REORDER_LIMIT).await?.or(self.target_wait(&mut failed_before).await?) {
                Some(why) => why,
                None => match self.fetch(addresses).await {
                    Ok(fetched) => return Ok(fetched),
                    Err(why) if ready_at.get_or_insert_with(Instant::now).elapsed() < READY_LIMIT => why,
                    Err(why) => return Err(Failure::new(Exit::Failed, format!("a task is healthy, but {why}")).next(format!(
                        "check that the balancer's security groups and the instances' firewalls let this machine reach port {}; --detach skips this check", self.port))),
                },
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

    /// Returns the IP addresses that serve the listener.
    async fn addresses(&self) -> Result<Vec<IpAddr>, Failure> {
        let state = provision::balancer(self.client).await?.state;
        // If an active load balancer has a floating address, its state's reason starts with that address.
        if let Some(Ok(floating)) = state.reason.split(' ').next().map(str::parse) {
            return Ok(vec![floating]);
        }
        let mut instances = provision::settings(self.client).await.ingress_instances;
        let (count, port) = (instances.len(), self.port);
        let is_blocked = |one: &admin::IngressInstance| {
            let mut own = state
                .reason
                .split("; ")
                .filter(|problem| problem.starts_with(&one.instance_id));
            own.any(|problem| {
                [":", " ", "/"]
                    .iter()
                    .any(|end| problem.contains(&format!("port {port}{end}")))
            })
        };
        instances.retain(|one| !is_blocked(one));
        if instances.is_empty() && count > 0
            || state
                .reason
                .contains(&format!("port {port}, {} goes", self.name))
        {
            return Err(Failure::new(Exit::PortTaken, state.reason)
                .next("remove the cause, or choose another --port"));
        }
        instances.sort_by_key(|one| !one.agent_connected);
        Ok(instances
            .iter()
            .filter_map(|one| one.address.as_ref()?.parse().ok())
            .collect())
    }

    /// Returns why the certificate is not ready, if it is not. A failed order is an error only if `is_late`, because the failure
    /// may predate a correction of the settings.
    async fn certificate_wait(&self, is_late: bool) -> Result<Option<String>, Failure> {
        let Some(arn) = self.certificate else {
            return Ok(None);
        };
        match self.client.call_service("acm", "GetCertificate", json!({"CertificateArn": arn})).await {
            Err(ClientError::Exception { ref message, .. }) if let Some(why) = message.strip_prefix(NOT_ISSUED) => match why.trim() {
                "" => Ok(Some("the certificate is not issued yet".to_owned())),
                why if !is_late => Ok(Some(format!("the last order of the certificate failed: {why}"))),
                why => Err(Failure::new(Exit::Failed, format!("the certificate was not issued: {why}"))
                    .next(format!("check `quorate lb configure`, and that the CA can reach {} on port 80; the order is repeated, with growing pauses", self.name))),
            },
            // Other errors are ignored, because fetching the URL shows whether the certificate is served.
            _ => Ok(None),
        }
    }

    /// Returns a progress message while no target is healthy. `failed_before` stores the number of failed tasks at the first call.
    async fn target_wait(
        &self,
        failed_before: &mut Option<i64>,
    ) -> Result<Option<String>, Failure> {
        let health: elbv2::DescribeTargetHealthOutput = elb(
            self.client,
            "DescribeTargetHealth",
            json!({"TargetGroupArn": self.group}),
        )
        .await?
        .typed()?;
        let targets = health.target_health_descriptions;
        if targets
            .iter()
            .any(|one| one.target_health.state == "healthy")
        {
            return Ok(None);
        }
        let body =
            json!({"cluster": self.service.cluster_arn, "services": [self.service.service_arn]});
        let service = self
            .client
            .call("DescribeServices", body)
            .await?
            .typed::<ecs::DescribeServicesResponse>()?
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
            if before.iter().all(|one| one.target_group_arn != self.group) {
                self.client.call("UpdateService", json!({"cluster": service.cluster_arn, "service": service.service_arn, "loadBalancers": before})).await?;
            }
            let why = events
                .find(|message| message.contains("unhealthy"))
                .unwrap_or(newest);
            return Err(Failure::new(Exit::Failed, format!("a new task has failed: {why}"))
                .next("check that the container listens on all addresses at --container-port, or set --health-path"));
        }
        Ok(Some(format!(
            "no task is healthy yet: {}",
            targets
                .first()
                .map_or(newest, |one| &one.target_health.description)
        )))
    }

    /// Fetches the URL. The ingress instances are tried before DNS, because the name may still point to where the service ran before.
    async fn fetch(&self, ingress: Vec<IpAddr>) -> Result<Fetched, String> {
        let name = self.name.replace(['*', '?'], "a");
        let resolved: Vec<IpAddr> = match name.ends_with(".localhost") {
            true => vec![Ipv4Addr::LOCALHOST.into()],
            false => timeout(REPORT_DELAY, lookup_host((name.clone(), self.port)))
                .await
                .into_iter()
                .flatten()
                .flatten()
                .map(|it| it.ip())
                .collect(),
        };
        let (mut why, mut is_refused) = (None, false);
        for &address in ingress.iter().take(ADDRESSES_MAX).chain(
            resolved
                .iter()
                .find(|it| it.is_ipv4() && !ingress.contains(it)),
        ) {
            if is_refused && !ingress.contains(&address) {
                break;
            }
            let socket = SocketAddr::new(address, self.port);
            let failure = match timeout(
                FETCH_LIMIT,
                quorate_dataplane::fetch(socket, &name, self.certificate.is_some()),
            )
            .await
            {
                Ok(Ok((status, body)))
                    if matches!(status, 421 | 502..=504)
                        || body == quorate_resources::elbv2::NOT_EXPOSED
                        || body == "403 Forbidden\n" =>
                {
                    return Err(format!("{socket} answers {status}"));
                }
                Ok(Ok((status, _))) => {
                    return Ok(Fetched {
                        address,
                        status,
                        resolves: resolved
                            .iter()
                            .any(|it| *it == address || ingress.contains(it)),
                    });
                }
                Ok(Err(error)) => {
                    is_refused = true;
                    format!("{socket} cannot be fetched: {error}")
                }
                Err(_) => format!("{socket} does not answer"),
            };
            why.get_or_insert(failure);
        }
        Err(why.unwrap_or_else(|| {
            format!("{name} does not resolve, and no ingress instance is known")
        }))
    }
}
