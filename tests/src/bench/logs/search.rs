//! Searches a group that is filled through `PutLogEvents`, and the same lines in a file that zstd has compressed.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use quorate_client::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::now_ms;
use crate::bench::Options;
use crate::bench::figure::Figure;
use crate::bench::report::median;
use crate::tools::run;

const GROUP: &str = "search";
/// 250 KB: the size of an agent's block.
const BATCH_LINES: usize = 2_000;
const LINE_BYTES: usize = 125;
/// The search term, which occurs in one batch out of a hundred.
const TERM: &str = "OutOfMemoryError";
const RECENT_LINES: usize = 500;

async fn call(client: &Client, operation: &str, mut input: Value) -> Result<Value> {
    input["logGroupName"] = GROUP.into();
    Ok(client.call_service("logs", operation, input).await?)
}

async fn put(client: &Client, time_ms: i64, lines: &[String]) -> Result<Value> {
    let events: Vec<Value> = lines
        .iter()
        .map(|line| json!({"timestamp": time_ms, "message": line}))
        .collect();
    call(
        client,
        "PutLogEvents",
        json!({"logStreamName": "s", "logEvents": events}),
    )
    .await
}

fn lines(dice: &mut fastrand::Rng, count: usize) -> Vec<String> {
    let line = |_| {
        format!(
            "{:1$}",
            format!(
                "level=info method=GET path=/api/v1/orders/{} status=200 duration_ms={} request_id={:016x}",
                dice.u32(..1_000_000),
                dice.u32(..900),
                dice.u64(..)
            ),
            LINE_BYTES - 1
        )
    };
    (0..count).map(line).collect()
}

/// Pages to the end, and returns the time in milliseconds.
async fn filter_ms(client: &Client, mut input: Value, expected: usize) -> Result<f64> {
    let (began, mut found) = (Instant::now(), 0);
    loop {
        let mut page = call(client, "FilterLogEvents", input.clone()).await?;
        found += page["events"].as_array().map_or(0, Vec::len);
        input["nextToken"] = page["nextToken"].take();
        if input["nextToken"].is_null() {
            ensure!(
                found == expected,
                "found {found} events instead of {expected}"
            );
            return Ok(began.elapsed().as_secs_f64() * 1000.0);
        }
    }
}

pub(super) async fn search(
    options: &Options,
    client: &Client,
    folder: &Path,
) -> Result<Vec<Figure>> {
    let (batches, file, now_ms, mut dice) = (
        if options.quick { 200 } else { 4_000 },
        folder.join("lines.zst"),
        now_ms(),
        fastrand::Rng::with_seed(1),
    );
    call(client, "CreateLogGroup", json!({})).await?;
    call(client, "CreateLogStream", json!({"logStreamName": "s"})).await?;
    put(client, now_ms, &lines(&mut dice, RECENT_LINES)).await?;
    let mut zstd = Command::new("zstd")
        .args(["-q", "-1", "-o"])
        .arg(&file)
        .stdin(Stdio::piped())
        .spawn()?;
    let mut recent_ms = Vec::new();
    for batch in 1..=batches {
        let mut lines = lines(&mut dice, BATCH_LINES);
        if batch % 100 == 0 {
            lines[0] = TERM.to_owned();
        }
        zstd.stdin
            .as_mut()
            .context("no pipe")?
            .write_all((lines.join("\n") + "\n").as_bytes())?;
        put(client, now_ms - 120_000 - (batches - batch) * 1000, &lines).await?;
        if batch == batches / 10 || batch == batches {
            let mut times = Vec::new();
            for _ in 0..101 {
                times.push(
                    filter_ms(client, json!({"startTime": now_ms - 60_000}), RECENT_LINES).await?,
                );
            }
            recent_ms.push(median(times));
        }
    }
    ensure!(zstd.wait()?.success(), "zstd failed");
    let (mut pairs, expected) = (Vec::new(), batches as usize / 100);
    for _ in 0..options.pairs() {
        let began = Instant::now();
        ensure!(
            run(
                "sh",
                &[
                    "-c",
                    r#"zstd -dc "$0" | grep -c "$1""#,
                    &file.to_string_lossy(),
                    TERM
                ]
            )
            .trim()
                == expected.to_string(),
            "grep found other lines"
        );
        pairs.push((
            began.elapsed().as_secs_f64() * 1000.0,
            filter_ms(client, json!({"filterPattern": TERM}), expected).await?,
        ));
    }
    let megabytes = batches as usize * BATCH_LINES * LINE_BYTES / 1_000_000;
    Ok(figures(megabytes, &pairs, &recent_ms))
}

/// Each pair has the time of zstd and grep, then the time of `FilterLogEvents`, in milliseconds.
fn figures(megabytes: usize, pairs: &[(f64, f64)], recent_ms: &[f64]) -> Vec<Figure> {
    vec![
        Figure::new(
            format!("searching {megabytes} MB: FilterLogEvents"),
            median(pairs.iter().map(|pair| pair.1)),
            "ms",
        ),
        Figure::new(
            format!("searching {megabytes} MB: zstd -dc | grep"),
            median(pairs.iter().map(|pair| pair.0)),
            "ms",
        ),
        Figure::new(
            "searching: time over that of zstd and grep",
            median(pairs.iter().map(|(peer, ours)| ours / peer)),
            "x",
        )
        .at_most(2.0),
        Figure::new(
            "the last minute, in a tenth of the store",
            recent_ms[0],
            "ms",
        ),
        // The limit leaves room for noise; a query that read the store would take ten times as long.
        Figure::new(
            "the last minute: time in the whole store over that",
            recent_ms[1] / recent_ms[0],
            "x",
        )
        .at_most(1.5),
    ]
}
