//! `quorate top`: the current use of CPU, memory and network, by service, task and instance.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_operations::{admin, ecs};

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{Format, print_over, show, table};
use crate::response::Requests;

const REFRESH: Duration = Duration::from_secs(2);
/// Rows of each table when all three are shown.
const OVERVIEW_ROWS: usize = 10;
const MIB: f64 = 1_048_576.0;

#[derive(Args, Debug)]
pub(crate) struct TopArgs {
    /// Show only the tasks of this service
    service: Option<String>,
    /// Show only this table, with all its rows. By default, each table shows its ten busiest rows
    #[arg(long, value_enum)]
    by: Option<By>,
    /// Print once and exit, instead of refreshing in a terminal
    #[arg(long)]
    once: bool,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum By {
    Service,
    Task,
    Instance,
}

pub(crate) async fn run(args: &TopArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let (client, mut shown_lines) = (client_args.access.client()?, 0);
    let service = match &args.service {
        Some(name) => {
            let mut found = client
                .request(&ecs::DescribeServices::one(&args.cluster, name))
                .await?;
            let service = found
                .services
                .pop()
                .ok_or_else(|| Failure::no_service(name, &args.cluster))?;
            Some(service.value.service_name)
        }
        None => None,
    };
    let is_live = !args.once && client_args.output == Format::Table && io::stdout().is_terminal();
    loop {
        let screen = match client
            .request_json(&admin::DescribeUsage {
                cluster: Some(args.cluster.clone()),
                service: service.clone(),
            })
            .await
        {
            Ok(usage) if is_live => render(&usage, args.by),
            Err(error) if shown_lines > 0 && error.is_passing() => format!("retrying: {error}\n"),
            usage => return show(client_args.output, &usage?, |usage| render(usage, args.by)),
        };
        // Lines that wrap or scroll away could not be redrawn.
        let size = rustix::termios::tcgetwinsize(io::stdout())
            .ok()
            .filter(|size| size.ws_row > 1);
        let (rows, columns) = size.map_or((usize::MAX, usize::from(u16::MAX)), |size| {
            (usize::from(size.ws_row) - 1, usize::from(size.ws_col))
        });
        let lines: Vec<String> = screen
            .lines()
            .take(rows)
            .map(|line| format!("{line:.columns$}\n"))
            .collect();
        print_over(shown_lines, &lines.concat())?;
        shown_lines = lines.len();
        tokio::time::sleep(REFRESH).await;
    }
}

fn render(usage: &admin::Usage, by: Option<By>) -> String {
    if usage.instances.is_empty() {
        return "no agent of this cluster has reported its use in the last 15 seconds\n".to_owned();
    }
    by.map_or_else(
        || {
            [By::Service, By::Task, By::Instance]
                .map(|by| table_by(usage, by, OVERVIEW_ROWS))
                .join("\n")
        },
        |by| table_by(usage, by, usize::MAX),
    )
}

/// Renders one table, sorted by CPU use. Percentages are relative to the tasks' reservations, or to an instance's capacity.
fn table_by(usage: &admin::Usage, by: By, rows: usize) -> String {
    let (heads, key): (_, fn(&admin::TaskUsage) -> &String) = match by {
        By::Service => (["SERVICE", "TASKS"], |task| &task.service_name),
        By::Task => (["TASK", "SERVICE"], |task| &task.task_id),
        By::Instance => (["INSTANCE", "HOST"], |task| &task.instance_id),
    };
    let instances = usage
        .instances
        .iter()
        .filter(|_| matches!(by, By::Instance));
    let instances: BTreeMap<_, _> = instances.map(|one| (&one.instance_id, one)).collect();
    let mut groups: BTreeMap<_, _> = instances.keys().map(|id| (*id, Vec::new())).collect();
    usage
        .tasks
        .iter()
        .for_each(|task| groups.entry(key(task)).or_default().push(task));
    let row = |(name, tasks): (&String, Vec<&admin::TaskUsage>)| {
        let sum =
            |of: fn(&admin::TaskUsage) -> f64| tasks.iter().fold(0.0, |sum, task| sum + of(task));
        let (cpu, memory_mib) = (
            sum(|it| it.cpu_units),
            sum(|it| it.memory_bytes as f64) / MIB,
        );
        let mean = |of| sum(of) / tasks.len() as f64;
        let (second, cpu_percent, memory_percent) = match instances.get(name) {
            Some(one) => (
                one.hostname.clone(),
                100.0 * cpu / one.registered_cpu as f64,
                100.0 * memory_mib / one.registered_memory as f64,
            ),
            None => (
                match by {
                    By::Task => tasks[0].service_name.clone(),
                    _ => tasks.len().to_string(),
                },
                mean(|it| it.cpu_utilization),
                mean(|it| it.memory_utilization),
            ),
        };
        let [received, sent] = [
            sum(|it| it.received_bytes_per_second),
            sum(|it| it.sent_bytes_per_second),
        ]
        .map(|rate| format!("{:.1}KiB/s", rate / 1024.0));
        (
            cpu,
            vec![
                name.clone(),
                second,
                format!("{:.2}", cpu / 1024.0),
                format!("{cpu_percent:.0}%"),
                format!("{memory_mib:.1}MiB"),
                format!("{memory_percent:.0}%"),
                received,
                sent,
            ],
        )
    };
    let mut all: Vec<(f64, Vec<String>)> = groups.into_iter().map(row).collect();
    all.sort_by(|a, b| b.0.total_cmp(&a.0));
    table(
        &[
            heads[0], heads[1], "CORES", "CPU%", "MEMORY", "MEMORY%", "RECEIVED", "SENT",
        ],
        all.into_iter().take(rows).map(|(_, row)| row),
    )
}
