//! Tells the user of a team's key to add `--cluster` after a denied call.

use std::time::Duration;

use clap::{ArgMatches, CommandFactory as _};
use quorate_operations::Request as _;
use quorate_operations::{admin, ecs};
use tokio::runtime::Builder;

use crate::access::Access;
use crate::failure::Failure;
use crate::render::short;
use crate::response::Requests;

const CALL_LIMIT: Duration = Duration::from_secs(3);

pub(crate) fn add_hint(failure: Failure, matches: &ArgMatches) -> Failure {
    let is_denied = failure.denial == Some(crate::failure::Denial::NotAllowed);
    // `up` uses the key's cluster by default, and the other commands need an administrator in any cluster.
    if !is_denied || matches!(matches.subcommand_name(), Some("up" | "key" | "token")) {
        return failure;
    }
    match unnamed_home(matches) {
        Some(home) => failure.next(format!(
            "your key belongs to the cluster {home}, so add --cluster {home}"
        )),
        None => failure,
    }
}

/// The cluster of the caller's key, if the command has the flag `--cluster` and did not name that cluster.
fn unnamed_home(mut matches: &ArgMatches) -> Option<String> {
    let root = crate::Cli::command();
    let mut command = &root;
    let mut flag = None;
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = inner;
        flag = command
            .get_arguments()
            .find(|it| it.get_long() == Some("cluster"))
            .or(flag);
    }
    let named = matches
        .try_get_one::<String>(flag?.get_id().as_str())
        .ok()?;
    let runtime = crate::runtime(&mut Builder::new_current_thread()).ok()?;
    let verdict = runtime.block_on(async {
        let client = Access::of_matches(matches).client_within(CALL_LIMIT).ok()?;
        client
            .request(&admin::DescribeAccess::of(
                ecs::ListClusters::default().to_call(),
            ))
            .await
            .ok()
    })?;
    verdict
        .home_cluster
        .filter(|home| named.map_or(home != "default", |it| short(it) != home.as_str()))
}
