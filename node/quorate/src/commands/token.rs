//! `quorate token`: the tokens with which machines join.

use clap::{Subcommand, ValueEnum};
use quorate_responses::admin;
use quorate_server::config::Span;
use serde::Serialize;
use serde_json::json;

use super::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show, table, time};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Make a token, and print the line to run on the new machine
    Create {
        /// What the machine becomes
        #[arg(long, value_enum, default_value = "agent")]
        role: Role,
        /// The cluster of an agent [default: default]
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// The node that leaves once the new one has caught up; it may be dead
        #[arg(long, value_name = "NODE")]
        replaces: Option<u64>,
        /// How long the token can be used
        #[arg(long, value_name = "SPAN", default_value = "1h")]
        ttl: Span,
        /// How many machines can join with it
        #[arg(long, value_name = "N", default_value_t = 1)]
        uses: u32,
        /// Let its agents make themselves ingress instances [default: only in the cluster default]
        #[arg(long)]
        ingress: bool,
    },
    /// List the tokens, without their secrets
    Ls,
    /// Let no more machines join with a token; those that have joined stay
    Revoke {
        /// Its id, as `ls` shows it, or the whole token
        token: String,
    },
}

#[derive(Clone, Copy, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Agent,
    Node,
}

pub(crate) async fn run(command: TokenCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let (client, output) = (client_args.access.client()?, client_args.output);
    match command {
        TokenCommand::Create {
            role,
            cluster,
            replaces,
            ttl,
            uses,
            ingress,
        } => {
            let input = json!({"role": role, "cluster": cluster, "replaces": replaces, "ttlSeconds": ttl.duration().as_secs(), "uses": uses, "ingress": ingress.then_some(true)});
            show(
                output,
                &client.call_quorate("CreateJoinToken", input).await?,
                join_line,
            )
        }
        TokenCommand::Ls => {
            let listed = client.call_quorate("ListJoinTokens", json!({})).await?;
            show(output, &listed, |all: &admin::JoinTokenList| {
                tokens_table(&all.tokens)
            })
        }
        TokenCommand::Revoke { token } => {
            let id = token
                .parse::<quorate_pki::JoinToken>()
                .map_or(token, |whole| whole.id);
            let revoked = client
                .call_quorate("RevokeJoinToken", json!({"tokenId": id}))
                .await?;
            show(output, &revoked, |one| {
                tokens_table(std::slice::from_ref(one))
            })
        }
    }
}

/// A comment and a command, for a shell.
pub(crate) fn join_line(token: &admin::JoinToken) -> String {
    let becomes = match &token.cluster {
        Some(cluster) => format!("an agent of the cluster {cluster}"),
        None => "a node".to_owned(),
    };
    let times = if token.uses == 1 {
        "once".to_owned()
    } else {
        format!("{} times", token.uses)
    };
    format!(
        "# Run as root to make a machine {becomes}. Works {times}, until {}.\nquorate join {}\n",
        time(token.expires_at),
        token.token
    )
}

fn tokens_table(tokens: &[admin::JoinToken]) -> String {
    let row = |token: &admin::JoinToken| {
        row![
            token.token_id,
            token.role,
            token.cluster,
            token.status,
            format!("{}/{}", token.used, token.uses),
            time(token.expires_at),
            token.created_by
        ]
    };
    table(
        &[
            "TOKEN", "ROLE", "CLUSTER", "STATUS", "USED", "EXPIRES", "BY",
        ],
        tokens.iter().map(row),
    )
}
