//! `quorate token`: the tokens with which machines join.

use clap::{Subcommand, ValueEnum};
use quorate_operations::admin;
use quorate_resources::span::Span;
use serde::Serialize;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show, table, time};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a join token, and print the command to run on the new machine
    Create {
        /// Role of the joining machine: an agent runs tasks, and a node is a member of the control plane
        #[arg(long, value_enum, default_value = "agent")]
        role: Role,
        /// ECS cluster that an agent joins [default: default]
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// Id of a node to remove once the new node has caught up. The old node may be down
        #[arg(long, value_name = "NODE")]
        replaces: Option<u64>,
        /// How long the token can be used
        #[arg(long, value_name = "SPAN", default_value = "1h")]
        ttl: Span,
        /// Number of machines that can join with the token
        #[arg(long, value_name = "N", default_value_t = 1)]
        uses: u32,
        /// Allow agents that join with the token to serve load balancers and get their keys, and to relay between sites [default: allowed only in the cluster `default`, without --site]
        #[arg(long)]
        ingress: bool,
        /// Site of the agents that join with the token, such as a shop. Machines of one site reach each other directly, and prefer each other's tasks
        #[arg(long, value_name = "NAME")]
        site: Option<String>,
    },
    /// List the tokens, without their secrets
    Ls,
    /// Revoke a token. Machines that have already joined stay in the cluster
    Revoke {
        /// The token, or its id from `quorate token ls`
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
            site,
        } => {
            let input = admin::CreateJoinToken {
                role: match role {
                    Role::Agent => "agent",
                    Role::Node => "node",
                }
                .to_owned(),
                cluster: cluster.clone(),
                replaces,
                ttl_seconds: Some(ttl.duration().as_secs()),
                uses: Some(uses),
                ingress: ingress.then_some(true),
                site: site.clone(),
            };
            let created = client.request_json(&input).await?;

            show(output, &created, join_line)
        }
        TokenCommand::Ls => {
            let listed = client.request_json(&admin::ListJoinTokens).await?;
            show(output, &listed, |all: &admin::JoinTokenList| {
                tokens_table(&all.tokens)
            })
        }
        TokenCommand::Revoke { token } => {
            let id = token
                .parse::<quorate_pki::JoinToken>()
                .map_or(token, |whole| whole.id);
            let revoked = client
                .request_json(&admin::RevokeJoinToken {
                    token_id: id.clone(),
                })
                .await?;
            show(output, &revoked, |one| {
                tokens_table(std::slice::from_ref(one))
            })
        }
    }
}

/// Renders the `quorate join` command, after a shell comment that explains it.
pub(crate) fn join_line(token: &admin::JoinToken) -> String {
    let becomes = match &token.cluster {
        Some(cluster) => format!("an agent of the cluster {cluster}"),
        None => "a node".to_owned(),
    };
    let site = token
        .site
        .as_ref()
        .map(|it| format!(" at the site {it}"))
        .unwrap_or_default();
    let times = if token.uses == 1 {
        "once".to_owned()
    } else {
        format!("{} times", token.uses)
    };
    format!(
        "# Run as root to make a machine {becomes}{site}. Works {times}, until {}.\nquorate join {}\n",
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
            token.created_by,
            token.site
        ]
    };
    table(
        &[
            "TOKEN", "ROLE", "CLUSTER", "STATUS", "USED", "EXPIRES", "BY", "SITE",
        ],
        tokens.iter().map(row),
    )
}
