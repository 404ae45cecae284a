//! `quorate node`: the members of the control plane. Each command requests a membership change and waits until the leader has made it.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::{WithJson, admin};
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{row, show, show_text, table, time};
use crate::response::Requests;

/// The timeout of a membership change. It allows for an election and a leadership transfer.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between polls.
const POLL_EVERY: Duration = Duration::from_millis(300);

/// The subcommands for nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes with their Raft role, log position, lag, disk use, health and version
    Ls,
    /// Invite a new node, and print the command to run on its machine. The node becomes a Raft voter once it has copied the log. If that would make the number of voters even, the node waits until another node joins
    Join,
    /// Invite a new node to replace an existing node. The old node is removed as soon as the new node has caught up
    Replace {
        /// Id of the node to replace. The node may be down
        node: u64,
    },
    /// Promote a learner (a node that replicates the log without voting) to a voter
    Promote {
        /// Id of the node to promote
        node: u64,
        /// Promote the node even if the number of voters becomes even
        #[arg(long)]
        force: bool,
    },
    /// Remove a node permanently. The node shuts down, and its id is never reused
    Remove {
        /// Id of the node to remove
        node: u64,
        /// Remove the node even if the number of voters becomes even, or too few reachable voters remain
        #[arg(long)]
        force: bool,
    },
    /// Transfer the leadership to another node
    Transfer {
        /// Id of the new leader [default: the follower with the most up-to-date log]
        node: Option<u64>,
    },
}

pub(crate) async fn run(command: NodeCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        NodeCommand::Ls => show(client_args.output, &nodes(&client).await?, nodes_table),
        NodeCommand::Join => invite(&client, client_args, None).await,
        NodeCommand::Replace { node } => invite(&client, client_args, Some(node)).await,
        NodeCommand::Promote { node, force } => {
            let input = admin::PromoteNode(admin::NodeRequest {
                node_id: node,
                force,
                ..Default::default()
            });
            client.request(&input).await?;
            // An unreachable node reports no role, but can still be a voter.
            let votes = |all: &admin::NodeList| {
                let found = of(all, node);
                found.is_some_and(|one| one.votes && !one.has_role("LEARNER"))
            };
            until(&client, client_args, votes, format!("node {node} votes")).await
        }
        NodeCommand::Remove { node, force } => {
            let input = admin::RemoveNode(admin::NodeRequest {
                node_id: node,
                force,
                ..Default::default()
            });
            client.request(&input).await?;
            let is_gone = |all: &admin::NodeList| of(all, node).is_none();
            until(
                &client,
                client_args,
                is_gone,
                format!("node {node} is removed"),
            )
            .await
        }
        NodeCommand::Transfer { node } => {
            let next = match node {
                Some(node) => node,
                None => most_current_follower(&nodes(&client).await?.value)?,
            };
            let input = admin::TransferLeader(admin::NodeRequest {
                node_id: next,
                ..Default::default()
            });
            client.request(&input).await?;
            let leads =
                |all: &admin::NodeList| of(all, next).is_some_and(|one| one.has_role("LEADER"));
            until(&client, client_args, leads, format!("node {next} leads")).await
        }
    }
}

/// Lists the nodes from the first endpoint that knows a leader, or else from the first that answers. A partitioned node knows no leader.
pub(crate) async fn nodes(client: &Client) -> Result<WithJson<admin::NodeList>, Failure> {
    let list = async || client.request_json(&admin::ListNodes::default()).await;
    let first = list().await?;
    if first.leader().is_some() {
        return Ok(first);
    }
    let mut asked = BTreeSet::from([client.endpoint()]);
    client.skip_endpoint();
    while asked.insert(client.endpoint()) {
        let answer = list().await.ok();
        if let Some(answer) = answer.filter(|answer| answer.leader().is_some()) {
            return Ok(answer);
        }
        asked.insert(client.endpoint());
        client.skip_endpoint();
    }
    Ok(first)
}

/// Prints the line that makes another machine a node.
async fn invite(
    client: &Client,
    client_args: &ClientArgs,
    replaces: Option<u64>,
) -> Result<(), Failure> {
    let invited = client
        .request_json(&admin::InviteNode(admin::NodeRequest {
            replaces,
            ..Default::default()
        }))
        .await?;
    show(client_args.output, &invited, invitation)
}

fn invitation(invited: &admin::NodeInvitation) -> String {
    let usual = quorate_server::Config::default();
    let mut flags = String::new();
    for (flag, value, default) in [
        ("region", &invited.region, usual.region),
        ("account", &invited.account, usual.account),
    ] {
        if *value != default {
            flags += &format!("--{flag} {value} ");
        }
    }
    format!(
        "# Makes a machine node {}; valid once, for an hour. If the other nodes have settings, give it the same, without nodes and node-id.\nquorate server --api 0.0.0.0:6570 --peer 0.0.0.0:6571 {flags}--join {}\n",
        invited.node_id, invited.token
    )
}

/// Polls until the node list satisfies the condition, and then prints `what`.
async fn until(
    client: &Client,
    client_args: &ClientArgs,
    is_done: impl Fn(&admin::NodeList) -> bool,
    what: String,
) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // Errors are ignored, because the node that is called may be the node that is being removed.
        let seen = nodes(client).await.ok();
        if let Some(all) = seen.filter(|all| is_done(all)) {
            return show_text(client_args.output, &all, &format!("{what}\n"));
        }
        if Instant::now() > deadline {
            return Err(Failure::new(
                Exit::WaitTimedOut,
                format!("the change was accepted, but the command timed out waiting until {what}"),
            )
            .next("`quorate node ls` shows which nodes are reachable. The change completes as soon as enough nodes are reachable"));
        }
        sleep(POLL_EVERY).await;
    }
}

fn of(all: &admin::NodeList, id: u64) -> Option<&admin::Node> {
    let mut nodes = all.nodes.iter();
    nodes.find(|node| node.node_id == id)
}

/// Returns the follower with the longest log.
fn most_current_follower(all: &admin::NodeList) -> Result<u64, Failure> {
    let followers = all.nodes.iter();
    let followers = followers.filter(|node| node.has_role("FOLLOWER"));
    let next = followers.max_by_key(|node| node.last_index);
    next.map(|node| node.node_id).ok_or_else(|| {
        Failure::new(
            Exit::Failed,
            "there is no other reachable voter to transfer the leadership to",
        )
        .next("add a node with `quorate node join`")
    })
}

/// The nodes as rows; used by `status` as well.
pub(crate) fn nodes_table(answer: &admin::NodeList) -> String {
    let row = |node: &admin::Node| {
        // An unreachable node reports no role, but the membership shows whether it is a voter.
        let role = node
            .role
            .as_deref()
            .unwrap_or(if node.votes { "VOTER" } else { "LEARNER" });
        let disk = node
            .disk_bytes
            .map(|bytes| format!("{}MiB", bytes.div_ceil(1 << 20)));
        row![
            node.node_id,
            role,
            node.term,
            node.last_index,
            node.applied_index,
            node.lag,
            disk,
            node.ailments.as_deref().map(health),
            node.version,
            time(node.started_at),
            node.api_address,
            node.peer_address,
            if node.reachable { "yes" } else { "no" }
        ]
    };
    let heads = [
        "NODE",
        "ROLE",
        "TERM",
        "LOG",
        "APPLIED",
        "LAG",
        "DISK",
        "HEALTH",
        "VERSION",
        "SINCE",
        "API",
        "PEER",
        "REACHABLE",
    ];
    table(&heads, answer.nodes.iter().map(row))
}

/// Renders the problems that make the node unfit to lead, or `good` if it has none.
fn health(issues: &[String]) -> String {
    if issues.is_empty() {
        "good".to_owned()
    } else {
        issues.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::ClientConfig;
    use serde_json::Value;
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;
    use crate::response::example;

    /// An endpoint that answers every call with a list of one node in this role.
    async fn endpoint(role: &str) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let body = json!({"nodes": [{"role": role}]}).to_string();
        let response = format!(
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                stream.read_until(b'}', &mut Vec::new()).await.unwrap();
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn a_node_that_knows_no_leader_is_believed_only_if_no_other_knows_one() {
        let cases = [
            (["CANDIDATE", "FOLLOWER", "LEADER"], "LEADER"),
            (["CANDIDATE", "FOLLOWER", "FOLLOWER"], "CANDIDATE"),
        ];
        for (roles, shown) in cases {
            let mut endpoints = Vec::new();
            for role in roles {
                endpoints.push(endpoint(role).await);
            }
            let client = Client::new(ClientConfig {
                endpoints,
                region: "us-east-1".to_owned(),
                access_key_id: "id".to_owned(),
                secret_access_key: "secret".to_owned(),
                session_token: None,
                timeout: TIMEOUT,
            });
            let listed = nodes(&client.unwrap()).await.unwrap();
            assert_eq!(listed.nodes[0].role.as_deref(), Some(shown));
        }
    }

    fn answer() -> Value {
        json!({"nodes": [
            {"nodeId": 1, "role": "LEADER", "term": 3, "lastIndex": 43, "appliedIndex": 42, "lag": 1, "diskBytes": 5_000_000,
             "ailments": ["slow disk"], "startedAt": 1_795_348_800.5, "apiAddress": "127.0.0.1:6570", "peerAddress": "127.0.0.1:6571", "version": "0.1.0",
             "reachable": true},
            {"nodeId": 2, "apiAddress": "127.0.0.1:6580", "peerAddress": "127.0.0.1:6581", "votes": true, "reachable": false},
            {"nodeId": 3, "role": "FOLLOWER", "lastIndex": 43},
            {"nodeId": 4, "role": "LEARNER", "lastIndex": 50},
        ]})
    }

    #[test]
    fn a_node_that_does_not_answer_has_gaps() {
        let mut answer = answer();
        answer["nodes"].as_array_mut().expect("a list").truncate(2);
        let expected = "\
NODE  ROLE    TERM  LOG  APPLIED  LAG  DISK  HEALTH     VERSION  SINCE                 API             PEER            REACHABLE
1     LEADER  3     43   42       1    5MiB  slow disk  0.1.0    2026-11-22T12:00:00Z  127.0.0.1:6570  127.0.0.1:6571  yes
2     VOTER   -     -    -        -    -     -          -        -                     127.0.0.1:6580  127.0.0.1:6581  no
";
        assert_eq!(nodes_table(&example(answer.clone())), expected);
    }

    #[test]
    fn the_voter_that_is_furthest_leads_next() {
        let found =
            most_current_follower(&example(answer())).map_err(|failure| failure.to_string());
        assert_eq!(found, Ok(3));
        assert!(most_current_follower(&example(json!({"nodes": []}))).is_err());
    }

    #[test]
    fn an_invitation_is_a_line_to_copy() {
        let mut invited = json!({
            "nodeId": 4, "token": "4.c.s@a:1", "region": "us-east-1", "account": "000000000000",
        });
        let text = invitation(&example(invited.clone()));
        let line = text.lines().last();
        assert_eq!(
            line,
            Some("quorate server --api 0.0.0.0:6570 --peer 0.0.0.0:6571 --join 4.c.s@a:1")
        );
        invited["account"] = json!("123456789012");
        assert!(invitation(&example(invited.clone())).contains(" --account 123456789012 --join "));
    }
}
