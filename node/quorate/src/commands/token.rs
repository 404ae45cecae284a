//! `quorate token`: the tokens with which machines join.

use clap::{Subcommand, ValueEnum};
use quorate_server::config::Span;
use serde::Serialize;
use serde_json::{Value, json};

use super::ClientArgs;
use crate::failure::Failure;
use crate::render::{list, show, table, text, time};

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
    let (operation, input, render): (_, _, fn(&Value) -> String) = match command {
        TokenCommand::Create {
            role,
            cluster,
            replaces,
            ttl,
            uses,
            ingress,
        } => (
            "CreateJoinToken",
            json!({"role": role, "cluster": cluster, "replaces": replaces, "ttlSeconds": ttl.duration().as_secs(), "uses": uses, "ingress": ingress.then_some(true)}),
            join_line,
        ),
        TokenCommand::Ls => ("ListJoinTokens", json!({}), |answer| {
            tokens_table(list(answer, "/tokens"))
        }),
        TokenCommand::Revoke { token } => {
            let id = token
                .parse::<quorate_pki::JoinToken>()
                .map_or(token, |whole| whole.id);
            ("RevokeJoinToken", json!({"tokenId": id}), |one| {
                tokens_table(std::slice::from_ref(one))
            })
        }
    };
    show(
        client_args.output,
        &client_args
            .access
            .client()?
            .call_quorate(operation, input)
            .await?,
        render,
    )
}

/// A comment and a command, for a shell.
pub(crate) fn join_line(token: &Value) -> String {
    let becomes = match token["cluster"].as_str() {
        Some(cluster) => format!("an agent of the cluster {cluster}"),
        None => "a node".to_owned(),
    };
    let times = if token["uses"] == 1 {
        "once".to_owned()
    } else {
        format!("{} times", token["uses"])
    };
    format!(
        "# Run as root to make a machine {becomes}. Works {times}, until {}.\nquorate join {}\n",
        time(&token["expiresAt"]),
        text(token, "/token")
    )
}

fn tokens_table(tokens: &[Value]) -> String {
    let row = |token: &Value| {
        let texts =
            ["/tokenId", "/role", "/cluster", "/status"].map(|pointer| text(token, pointer));
        texts
            .into_iter()
            .chain([
                format!("{}/{}", token["used"], token["uses"]),
                time(&token["expiresAt"]),
                text(token, "/createdBy"),
            ])
            .collect()
    };
    table(
        &[
            "TOKEN", "ROLE", "CLUSTER", "STATUS", "USED", "EXPIRES", "BY",
        ],
        tokens.iter().map(row),
    )
}
