//! `quorate top`: the current use of CPU, memory and network, by service, task and instance.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{Format, list, print_over, show, table, text};

const REFRESH: Duration = Duration::from_secs(2);
/// Rows of each table when all three are shown.
const OVERVIEW_ROWS: usize = 10;
const MIB: f64 = 1_048_576.0;

#[derive(Args, Debug)]
pub(crate) struct TopArgs {
    /// Only the tasks of this service
    service: Option<String>,
    /// Show one table in full. Without it, the ten busiest of each
    #[arg(long, value_enum)]
    by: Option<By>,
    /// Print once, also on a terminal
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
            let found = client
                .call(
                    "DescribeServices",
                    json!({"cluster": args.cluster, "services": [name]}),
                )
                .await?;
            found
                .pointer("/services/0/serviceName")
                .cloned()
                .ok_or_else(|| {
                    Failure::new(Exit::NotFound, format!("there is no service {name}"))
                })?
        }
        None => Value::Null,
    };
    let is_live = !args.once && client_args.output == Format::Table && io::stdout().is_terminal();
    loop {
        let screen = match client
            .call_quorate(
                "DescribeUsage",
                json!({"cluster": args.cluster, "service": service}),
            )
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

fn render(usage: &Value, by: Option<By>) -> String {
    if list(usage, "/instances").is_empty() {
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

/// The busiest first. Percentages are of what tasks reserve, and for an instance of what it offers.
fn table_by(usage: &Value, by: By, rows: usize) -> String {
    let (heads, key) = match by {
        By::Service => (["SERVICE", "TASKS"], "/serviceName"),
        By::Task => (["TASK", "SERVICE"], "/taskId"),
        By::Instance => (["INSTANCE", "HOST"], "/instanceId"),
    };
    let instances = list(usage, "/instances")
        .iter()
        .filter(|_| matches!(by, By::Instance));
    let instances: BTreeMap<String, &Value> = instances.map(|one| (text(one, key), one)).collect();
    let mut groups: BTreeMap<String, Vec<&Value>> = instances
        .keys()
        .map(|id| (id.clone(), Vec::new()))
        .collect();
    list(usage, "/tasks")
        .iter()
        .for_each(|task| groups.entry(text(task, key)).or_default().push(task));
    let number = |value: &Value| value.as_f64().unwrap_or(0.0);
    let row = |(name, tasks): (String, Vec<&Value>)| {
        let sum = |member: &str| {
            tasks
                .iter()
                .fold(0.0, |sum, task| sum + number(&task[member]))
        };
        let (cpu, memory_mib, count) = (
            sum("cpuUnits"),
            sum("memoryBytes") / MIB,
            tasks.len() as f64,
        );
        let (second, cpu_percent, memory_percent) = match (by, instances.get(&name)) {
            (_, Some(one)) => (
                text(one, "/hostname"),
                100.0 * cpu / number(&one["registeredCpu"]),
                100.0 * memory_mib / number(&one["registeredMemory"]),
            ),
            (By::Task, _) => (
                text(tasks[0], "/serviceName"),
                sum("cpuUtilization"),
                sum("memoryUtilization"),
            ),
            _ => (
                count.to_string(),
                sum("cpuUtilization") / count,
                sum("memoryUtilization") / count,
            ),
        };
        let [received, sent] = ["receivedBytesPerSecond", "sentBytesPerSecond"]
            .map(|member| format!("{:.1}KiB/s", sum(member) / 1024.0));
        (
            cpu,
            vec![
                name,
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
