//! The `quorate-chaos` binary: parses the command line, runs the command, and turns its result into an exit code.

mod cli;

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    match cli::run(cli::Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // `eprintln!` would panic if standard error is a closed pipe.
            let _ = writeln!(std::io::stderr(), "quorate-chaos: {failure}");
            ExitCode::from(failure.code())
        }
    }
}
