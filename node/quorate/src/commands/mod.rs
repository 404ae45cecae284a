//! One file for each noun of the command line. Each parses its arguments, calls the cluster, and prints the result.

pub(crate) mod agent;
pub(crate) mod alerts;
pub(crate) mod audit;
pub(crate) mod backup;
mod backup_blobs;
mod backup_source;
pub(crate) mod capacity;
pub(crate) mod chaos;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod compose;
pub(crate) mod console;
pub(crate) mod debug;
pub(crate) mod deploy;
pub(crate) mod dev;
pub(crate) mod diff;
pub(crate) mod doctor;
pub(crate) mod env;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod image;
pub(crate) mod instance;
pub(crate) mod key;
pub(crate) mod launch;
pub(crate) mod lb;
pub(crate) mod leave;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod manual;
pub(crate) mod network;
pub(crate) mod node;
mod off_site;
pub(crate) mod oidc;
mod owner;
pub(crate) mod plan;
pub(crate) mod port_forward;
pub(crate) mod quota;
pub(crate) mod recover;
pub(crate) mod registry;
pub(crate) mod restore;
pub(crate) mod roll;
pub(crate) mod schedule;
pub(crate) mod secret;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod setup;
pub(crate) mod status;
pub(crate) mod task;
mod task_access;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod upgrade;
pub(crate) mod volume;
pub(crate) mod why;

use clap::Args;

use crate::access::Access;
use crate::render::Format;

/// The flags of every command that asks the cluster something.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClientArgs {
    #[command(flatten)]
    pub(crate) access: Access,
    /// Output format
    #[arg(long, short, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// Parses `NAME=VALUE`. The value may contain `=`.
fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_split_at_its_first_equals_sign() {
        assert_eq!(pair("zone=a=b"), Ok(("zone".to_owned(), "a=b".to_owned())));
        assert!(pair("zone").is_err());
    }
}
