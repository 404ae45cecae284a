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

/// One row of a table: a service, a task or an instance, with its tasks.
#[derive(Default)]
struct UsageRow<'a> {
    /// Set only in the table of instances. A row without an instance has at least one task.
    instance: Option<&'a admin::InstanceCapacity>,
    tasks: Vec<&'a admin::TaskUsage>,
}

impl UsageRow<'_> {
    fn sum(&self, value: fn(&admin::TaskUsage) -> f64) -> f64 {
        // `Iterator::sum` returns -0.0 for an instance without tasks, which would be printed with its sign.
        self.tasks.iter().fold(0.0, |sum, task| sum + value(task))
    }

    fn mean(&self, value: fn(&admin::TaskUsage) -> f64) -> f64 {
        self.sum(value) / self.tasks.len() as f64
    }

    fn cpu_units(&self) -> f64 {
        self.sum(|task| task.cpu_units)
    }

    /// Formats the row. Percentages are relative to an instance's capacity, or else to the tasks' reservations.
    fn cells(&self, name: &str, by: By) -> Vec<String> {
        let detail = match (self.instance, by) {
            (Some(instance), _) => instance.hostname.clone(),
            (None, By::Task) => self.tasks[0].service_name.clone(),
            (None, By::Service | By::Instance) => self.tasks.len().to_string(),
        };
        let cpu_units = self.cpu_units();
        let cpu_percent = match self.instance {
            Some(instance) => 100.0 * cpu_units / instance.registered_cpu as f64,
            None => self.mean(|task| task.cpu_utilization),
        };
        let memory_mib = self.sum(|task| task.memory_bytes as f64) / MIB;
        let memory_percent = match self.instance {
            Some(instance) => 100.0 * memory_mib / instance.registered_memory as f64,
            None => self.mean(|task| task.memory_utilization),
        };
        let received_kib = self.sum(|task| task.received_bytes_per_second) / 1024.0;
        let sent_kib = self.sum(|task| task.sent_bytes_per_second) / 1024.0;
        vec![
            name.to_owned(),
            detail,
            format!("{:.2}", cpu_units / 1024.0),
            format!("{cpu_percent:.0}%"),
            format!("{memory_mib:.1}MiB"),
            format!("{memory_percent:.0}%"),
            format!("{received_kib:.1}KiB/s"),
            format!("{sent_kib:.1}KiB/s"),
        ]
    }
}

/// Groups the tasks into rows, by the name in the first column. The table of instances also lists instances without tasks.
fn group_tasks(usage: &admin::Usage, by: By) -> BTreeMap<&str, UsageRow<'_>> {
    let mut rows: BTreeMap<&str, UsageRow<'_>> = BTreeMap::new();
    if matches!(by, By::Instance) {
        for instance in &usage.instances {
            let row = rows.entry(instance.instance_id.as_str()).or_default();
            row.instance = Some(instance);
        }
    }
    for task in &usage.tasks {
        let name = match by {
            By::Service => &task.service_name,
            By::Task => &task.task_id,
            By::Instance => &task.instance_id,
        };
        rows.entry(name.as_str()).or_default().tasks.push(task);
    }
    rows
}

/// Renders one table, with the highest CPU use first.
fn table_by(usage: &admin::Usage, by: By, rows_max: usize) -> String {
    let heads = match by {
        By::Service => ["SERVICE", "TASKS"],
        By::Task => ["TASK", "SERVICE"],
        By::Instance => ["INSTANCE", "HOST"],
    };
    let mut rows = Vec::from_iter(group_tasks(usage, by));
    rows.sort_by(|(_, a), (_, b)| b.cpu_units().total_cmp(&a.cpu_units()));
    table(
        &[
            heads[0], heads[1], "CORES", "CPU%", "MEMORY", "MEMORY%", "RECEIVED", "SENT",
        ],
        rows.into_iter()
            .take(rows_max)
            .map(|(name, row)| row.cells(name, by)),
    )
}
