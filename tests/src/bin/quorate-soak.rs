//! The command line of the soak; `tests/soak` builds what it needs and calls it.

use std::process::ExitCode;

use clap::Parser;
use quorate_tests::harness::quorate_binary;
use quorate_tests::soak::{Options, soak};

/// The exit code when a check failed.
const FALLS_SHORT: u8 = 1;
/// The exit code when the soak test could not run.
const DID_NOT_RUN: u8 = 3;

/// Loads a cluster with a steady mix of calls and watches the memory of its nodes.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Exit codes: 0 it holds; 1 it falls short; 2 wrong usage; 3 it could not run"
)]
struct Arguments {
    /// Duration in minutes; the 5 % limit on memory growth applies to runs of 15 minutes or more
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Calls a second
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Print one JSON object in place of lines
    #[arg(long)]
    json: bool,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments {
        minutes,
        rate,
        json,
    } = Arguments::parse();
    let options = Options {
        minutes,
        rate,
        json,
        binary: quorate_binary(),
    };
    match soak(&options).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(FALLS_SHORT),
        Err(error) => {
            eprintln!("quorate-soak: {error:#}");
            ExitCode::from(DID_NOT_RUN)
        }
    }
}
