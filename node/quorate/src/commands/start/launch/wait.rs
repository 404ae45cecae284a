//! Waits until the new tasks of a launched service answer at its URL.

use quorate_client::Client;
use quorate_operations::ecs;
use tokio::time::{Duration, Instant, sleep};

use super::say;
use crate::commands::workloads::lb::verify::{Fetched, Site};
use crate::commands::workloads::service::progress::Progress;
use crate::failure::{Exit, Failure};

const POLL: Duration = Duration::from_millis(250);
/// No progress is printed for this long, because a short wait is normal.
const QUIET: Duration = Duration::from_secs(8);

pub(super) async fn until_it_answers(
    client: &Client,
    service: &ecs::Service,
    url: &str,
    limit: Duration,
) -> Result<Fetched, Failure> {
    let site = Site {
        client,
        service,
        url,
        has_new_group: false,
    };
    let began = Instant::now();
    let mut progress = Progress::of(service.clone());
    let mut shown = String::new();
    while !progress.poll(client).await? {
        let route = site.route().await?;
        // If there is only one deployment, any healthy target is a new task.
        if service.deployments.len() == 1 && route.has_healthy_target {
            break;
        }
        let waiting = match route.target_problem {
            Some(why) => format!(
                "the task is running, but does not answer yet ({why}). It must listen on 0.0.0.0 at --container-port"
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
    site.wait(began, limit).await
}
