//! The `console` benchmark measures each page's load time and size with 1,000 instances and 100,000 tasks. It also measures how
//! soon a change appears on an open page, and the write rate while 50 pages are open.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{try_join, try_join_all};
use quorate_chaos::cluster::Cluster;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::Options;
use super::figure::{Figure, conclude};
use super::report::median;
use crate::ecs::{Ecs, IMAGE};
use crate::fleet::Fleet;
use crate::harness::eventually;
use crate::raw::Answer;

const LIMIT: Duration = Duration::from_secs(900);
const SERVICES: usize = 100;
const OPEN_PAGES: usize = 50;
/// The polling interval of the console's script.
const POLL: Duration = Duration::from_millis(400);
const PERIOD: Duration = Duration::from_secs(5);

struct Browser {
    address: String,
    cookie: String,
}

impl Browser {
    /// Fetches a page, or an update to the page if `version` is not empty.
    async fn get(&self, path: &str, version: &str) -> Result<Answer> {
        let (Self { address, cookie }, mut bytes) = (self, Vec::new());
        let mut stream = TcpStream::connect(address).await?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nCookie: {cookie}\r\nX-Console-Version: {version}\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_end(&mut bytes).await?;
        let answer = Answer::parse(&bytes).context("no HTTP response")?;
        ensure!(
            answer.status < 400,
            "{path}: {} {}",
            answer.status,
            answer.body
        );
        Ok(answer)
    }

    /// Keeps a page up to date until `end`, or until it contains `awaited`.
    async fn watch(&self, path: &str, end: Instant, awaited: Option<&str>) -> Result<()> {
        let (mut version, mut rendered_at) = ("expired".to_owned(), Instant::now());
        while Instant::now() < end {
            sleep(POLL).await;
            let page = self
                .get(
                    path,
                    if rendered_at.elapsed() > PERIOD {
                        "expired"
                    } else {
                        &version
                    },
                )
                .await?
                .body;
            if let Some((_, rest)) = page.split_once("data-version=\"") {
                (version, rendered_at) = (
                    rest.split('"').next().unwrap_or_default().to_owned(),
                    Instant::now(),
                );
            }
            if awaited.is_some_and(|text| page.contains(text)) {
                break;
            }
        }
        Ok(())
    }
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn console(options: &Options) -> Result<bool> {
    let (folder, instances) = (tempfile::tempdir()?, if options.quick { 100 } else { 1000 });
    let mut cluster = Cluster::launch(&options.cluster(folder.path().join("quorate")))?;
    cluster.serving(LIMIT).await?;
    let ecs = Ecs::new(cluster.client(&["n1"], LIMIT)?);
    let fleet = Fleet::join(&cluster, instances)?;
    fleet.joined(ecs.client()).await;
    let paths = fill(&ecs, if options.quick { 10 } else { 1000 }).await?;
    let link = ecs
        .client()
        .call_quorate("CreateConsoleLink", json!({}))
        .await?;
    let mut browser = Browser {
        address: cluster
            .member("n1")?
            .addresses
            .as_ref()
            .context("no address")?
            .api
            .clone(),
        cookie: String::new(),
    };
    let entered = browser
        .get(link["path"].as_str().context("no link")?, "")
        .await?;
    browser.cookie = entered
        .header("set-cookie")
        .and_then(|cookie| cookie.split(';').next())
        .context("no cookie")?
        .to_owned();

    let (mut figures, mut largest) = (Vec::new(), 0);
    for path in paths.iter().chain(&["/console/history".to_owned()]) {
        let mut times = Vec::new();
        for _ in 0..5 {
            let began = Instant::now();
            largest = largest.max(browser.get(path, "").await?.body.len());
            times.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        figures.push(
            Figure::new(format!("{path:.50}"), median(times), "ms").at_most(
                if path.ends_with("history") {
                    300.0
                } else {
                    200.0
                },
            ),
        );
    }
    figures.push(Figure::new("largest page", largest as f64 / 1000.0, "KB").at_most(300.0));
    figures.extend(live(options, &ecs, &browser, &paths).await?);
    fleet.check()?;
    Ok(conclude("console", &figures, options))
}

/// Starts the services, and returns the paths of the pages that update themselves.
async fn fill(ecs: &Ecs, tasks_each: usize) -> Result<Vec<String>> {
    ecs.call("RegisterTaskDefinition", json!({"family": "web", "containerDefinitions": [{"name": "main", "image": IMAGE, "memory": 8}]})).await;
    for number in 0..SERVICES {
        let name = format!("s{number}");
        ecs.call(
            "CreateService",
            json!({"serviceName": name, "taskDefinition": "web", "desiredCount": tasks_each}),
        )
        .await;
        eventually("its tasks run", LIMIT, || async {
            (ecs.service(&name).await["runningCount"] == tasks_each).then_some(())
        })
        .await;
    }
    let listed = ecs
        .call("ListTasks", json!({"serviceName": "s0", "maxResults": 1}))
        .await;
    let task = ecs
        .call("DescribeTasks", json!({"tasks": listed["taskArns"]}))
        .await["tasks"][0]
        .take();
    let id = |member: &str| {
        task[member]
            .as_str()
            .and_then(|arn| arn.rsplit('/').next())
            .context("no ARN")
    };
    let (of_task, of_instance) = (
        format!("tasks/{}", id("taskArn")?),
        format!("instances/{}", id("containerInstanceArn")?),
    );
    let paths = [
        "",
        "services",
        "services/s0",
        "services/s0/tasks",
        "services/s0/deployments",
        "tasks",
        "tasks?q=s5&sort=group&page=3",
        &of_task,
        "instances",
        &of_instance,
        "definitions",
        "control-plane",
    ];
    Ok(paths.map(|path| format!("/console/{path}")).into())
}

/// Compares the rate of one client's writes with and without open pages, in turns.
async fn live(
    options: &Options,
    ecs: &Ecs,
    browser: &Browser,
    paths: &[String],
) -> Result<[Figure; 2]> {
    let span = Duration::from_secs(if options.quick { 5 } else { 15 });
    let write_until = async |end: Instant| {
        let mut count = 0.0;
        while Instant::now() < end {
            ecs.client()
                .call(
                    "PutAccountSetting",
                    json!({"name": "containerInsights", "value": "disabled"}),
                )
                .await?;
            count += 1.0;
        }
        anyhow::Ok(count)
    };
    let (mut ratios, mut delay_ms) = (Vec::new(), 0_f64);
    for round in 0..options.pairs() {
        let (alone, end) = (
            write_until(Instant::now() + span).await?,
            Instant::now() + span,
        );
        let open = try_join_all(
            paths
                .iter()
                .cycle()
                .take(OPEN_PAGES)
                .map(|path| browser.watch(path, end, None)),
        );
        ratios.push(try_join(write_until(end), open).await?.0 / alone);
        ecs.call(
            "UpdateService",
            json!({"service": "s0", "desiredCount": round + 1}),
        )
        .await;
        let began = Instant::now();
        browser
            .watch(
                "/console/services/s0",
                began + LIMIT,
                Some(&format!(" {} desired", round + 1)),
            )
            .await?;
        delay_ms = delay_ms.max(began.elapsed().as_secs_f64() * 1000.0);
    }
    Ok([
        Figure::new("a change to its open page: longest delay", delay_ms, "ms").at_most(1000.0),
        Figure::new(
            "writes with 50 open pages over those with none",
            median(ratios),
            "x",
        )
        .at_least(0.9),
    ])
}
