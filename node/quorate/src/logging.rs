//! The log of a server or an agent: structured events on standard error, as text for people or JSON for machines.

use std::io::IsTerminal;

use clap::Args;
use serde::{Deserialize, Serialize};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::failure::{Exit, Failure};

/// The default filter: every decision of Quorate, and only problems of libraries. openraft warns of each heartbeat that a dead node misses, so it is
/// limited further; Quorate logs the loss of a node once. jiff warns if the machine has no time zone files, although it has its own copy.
pub(crate) const FILTER_DEFAULT: &str =
    "warn,openraft=error,jiff=error,quorate=info,quorate_server=info,quorate_agent=info";

/// The logging settings of a node or an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct LogSettings {
    /// A filter in `RUST_LOG` syntax: `info`, or `warn,quorate_server=debug`.
    pub(crate) log: Option<String>,
    pub(crate) log_format: LogFormat,
}

/// The logging flags that nodes and agents share.
#[derive(Args, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct LogArgs {
    /// Format of the log on standard error: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log_format: Option<String>,
    /// Log filter in RUST_LOG syntax: a level, or a comma-separated list of TARGET=LEVEL. A node's targets are quorate_server and
    /// quorate_raft. The Raft target inherits the server's level by default. Among libraries, only openraft has debug and trace output
    /// [default: info for Quorate, warn for the rest]
    #[arg(long, value_name = "FILTER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

impl LogSettings {
    /// The keys of the settings that are about the log.
    pub(crate) const KEYS: [&'static str; 2] = ["log", "log-format"];

    /// Starts the log of this process.
    pub(crate) fn start(&self) -> Result<(), Failure> {
        let text = self.log.as_deref().unwrap_or(FILTER_DEFAULT);
        let filter = EnvFilter::try_new(text).map_err(|error| {
            let what = format!("invalid log filter {text:?}");
            Failure::new(Exit::Config, what)
                .because(error)
                .next("give a level (error, warn, info, debug, trace) or target=level,...")
        })?;
        let builder = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr);
        match self.log_format {
            LogFormat::Text => builder
                .with_ansi(colour_is_wanted())
                .finish()
                .with(filter_fn(is_safe))
                .init(),
            LogFormat::Json => builder
                .json()
                .flatten_event(true)
                .finish()
                .with(filter_fn(is_safe))
                .init(),
        }
        Ok(())
    }
}

/// Below `info`, libraries log the requests and frames that they carry, with the secrets in them. Raft's entries hold secrets only encrypted.
fn is_safe(metadata: &Metadata<'_>) -> bool {
    let is_known = |name| metadata.target().starts_with(name);
    *metadata.level() <= Level::INFO || is_known("quorate") || is_known("openraft")
}

/// Colour only for a terminal whose user has not declined it (<https://no-color.org>).
fn colour_is_wanted() -> bool {
    std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
