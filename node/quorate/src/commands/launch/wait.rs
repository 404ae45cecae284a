//! Waits until the new tasks of a launched service answer at its URL.

use quorate_client::Client;
use quorate_responses::{ecs, elbv2};
use serde_json::json;
use tokio::time::{Duration, Instant, sleep};

use super::{LaunchArgs, say};
use crate::commands::lb::provision;
use crate::commands::lb::verify::{Fetched, Site};
use crate::commands::service::progress::{Progress, Stage};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

const POLL: Duration = Duration::from_millis(250);
/// No progress is printed for this long, because a short wait is normal.
const QUIET: Duration = Duration::from_secs(8);

pub(super) async fn until_it_answers(
    client: &Client,
    args: &LaunchArgs,
    service: &ecs::Service,
) -> Result<(String, Fetched), Failure> {
    let target = service
        .load_balancers
        .first()
        .cloned()
        .unwrap_or_default()
        .value;
    let mut groups = [
        target.target_group_arn,
        target.advanced_configuration.alternate_target_group_arn,
    ];
    let (began, limit, mut progress, mut shown) = (
        Instant::now(),
        Duration::from_secs(args.timeout),
        Progress::of(service.clone(), Duration::ZERO),
        String::new(),
    );
    loop {
        let stage = progress.poll(client).await?;
        let (mut targets, other) = (
            health(client, &groups[0]).await?,
            health(client, &groups[1]).await?,
        );
        if other.iter().any(|it| it.target_health.state == "healthy") {
            groups.reverse();
        }
        targets.extend(other);
        // If there is only one deployment, any healthy target is a new task.
        if stage == Stage::Stable
            || service.deployments.len() == 1
                && targets.iter().any(|it| it.target_health.state == "healthy")
        {
            break;
        }
        let waiting = match targets
            .iter()
            .find(|it| matches!(&*it.target_health.state, "initial" | "unhealthy"))
        {
            Some(it) => format!(
                "the task is running, but does not answer yet ({}). It must listen on 0.0.0.0 at --container-port",
                it.target_health.description
            ),
            None => progress.detail.clone(),
        };
        if began.elapsed() > limit {
            return Err(Failure::new(Exit::WaitTimedOut, waiting)
                .next(format!("quorate logs {}", service.service_name)));
        }
        if began.elapsed() > QUIET && waiting != shown {
            say(&format!("waiting: {waiting}"));
            shown = waiting;
        }
        sleep(POLL).await;
    }
    fetch_url(client, service, &groups[0], began, limit).await
}

/// Looks up the service's URL, and fetches it until it answers or `limit` has passed since `began`.
async fn fetch_url(
    client: &Client,
    service: &ecs::Service,
    group: &str,
    began: Instant,
    limit: Duration,
) -> Result<(String, Fetched), Failure> {
    let described: ecs::DescribeExpressGatewayServiceResponse = client
        .call(
            "DescribeExpressGatewayService",
            json!({"serviceArn": service.service_arn}),
        )
        .await?
        .typed()?;
    let url = described
        .service
        .active_configurations
        .into_iter()
        .flat_map(|it| it.ingress_paths)
        .next()
        .unwrap_or_default()
        .endpoint;
    let name = url.split([':', '/']).nth(3).unwrap_or_default();
    let has_tls = url.starts_with("https");
    let port = url
        .rsplit(':')
        .next()
        .and_then(|it| it.parse().ok())
        .unwrap_or(if has_tls { 443 } else { 80 });
    let certificate = if has_tls {
        provision::find_certificate(client, name)
            .await?
            .map(|it| it.certificate_arn)
    } else {
        None
    };
    let fetched = Site {
        client,
        service,
        group,
        name,
        port,
        certificate: certificate.as_deref(),
    }
    .wait(began, limit)
    .await?;
    Ok((url, fetched))
}

async fn health(
    client: &Client,
    group: &str,
) -> Result<Vec<quorate_responses::WithJson<elbv2::TargetHealthDescription>>, Failure> {
    Ok(client
        .call_service(
            "elasticloadbalancing",
            "DescribeTargetHealth",
            json!({"TargetGroupArn": group}),
        )
        .await?
        .typed::<elbv2::DescribeTargetHealthOutput>()?
        .target_health_descriptions)
}
