//! `quorate ca`, `quorate key-file` and `quorate secure`.

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::{WithJson, admin};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{row, show, show_text, table, time, yes_or_no};
use crate::response::Requests;

const NODES_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum CaCommand {
    /// Print the CA's certificate, for AWS_CA_BUNDLE
    Show,
    /// Replace the CA's key. Every node must be up. API calls and tasks are not interrupted
    Rotate,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyFileCommand {
    /// Add a new key to every node's key file, encrypt with that key from now on, and replace the CA. Every node must be up. API
    /// calls and tasks are not interrupted
    Rotate,
}

#[derive(Args, Debug)]
pub(crate) struct SecureArgs {
    /// Apply the change. Without this flag, the command only shows who would be locked out
    #[arg(long)]
    confirm: bool,
    /// Apply the change even if it locks out agents that are connected or have tasks
    #[arg(long, requires = "confirm")]
    force: bool,
}

pub(crate) async fn run_ca(command: CaCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    if matches!(command, CaCommand::Show) {
        let ca = describe(&client).await?.value.certificate_authority;
        return show_text(client_args.output, &ca, &ca.bundle);
    }
    rotate_ca(&client).await?;
    let ca = describe(&client).await?.value.certificate_authority;
    show_text(
        client_args.output,
        &ca,
        &format!(
            "The CA is now {}, and nodes refuse certificates of the old one.\n\
             next: give clients the new certificate (quorate ca show), and save a backup (quorate backup save)\n",
            ca.fingerprint
        ),
    )
}

async fn rotate_ca(client: &Client) -> Result<(), Failure> {
    for step in [admin::RotationStep::Begin, admin::RotationStep::Finish] {
        change(client, &admin::RotateCertificateAuthority { step }).await?;
    }
    Ok(())
}

pub(crate) async fn run_key_file(
    _: KeyFileCommand,
    client_args: &ClientArgs,
) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let distribute = async |adds_key| client.request(&admin::DistributeKeyFile { adds_key }).await;
    // Finish an interrupted CA rotation first. The old key file can decrypt that rotation's key, so the CA is rotated again below.
    if describe(&client).await?.certificate_authority.is_rotating {
        rotate_ca(&client).await?;
    }
    let new = distribute(true).await?;
    // Distribute again, in case a node has joined meanwhile.
    distribute(false).await?;
    change(
        &client,
        &admin::UseKey {
            fingerprint: new.fingerprint,
        },
    )
    .await?;
    rotate_ca(&client).await?;
    show(
        client_args.output,
        &describe(&client).await?,
        |security: &admin::Security| {
            format!(
                "Secrets, access keys and encrypted backups are now written with the key {}, and the CA is {}. Sessions and unused join tokens have ended.\n\
             next: copy the key file of a node to where you keep it, give clients the new certificate (quorate ca show), and save a backup.\n\
             Whoever has the old file can still read the access keys and secrets of before: replace those, check `quorate node ls`, and rotate once more.\n",
                security.key_file.fingerprint, security.certificate_authority.fingerprint
            )
        },
    )
}

pub(crate) async fn run_secure(args: &SecureArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let (security, nodes) = (describe(&client).await?, nodes(&client).await?);
    let mut json = security.json.clone();
    json["nodes"] = json!(nodes.nodes);
    if security.is_closed {
        return show_text(
            client_args.output,
            &json,
            "The cluster already refuses plain HTTP and agents without a token.\n",
        );
    }
    let locked_out = locked_out(&security, &nodes);
    if !args.confirm {
        return show_text(
            client_args.output,
            &json,
            &format!(
                "{locked_out}Nothing was changed. To close the cluster: quorate secure --confirm\n"
            ),
        );
    }
    if let Some(node) = nodes
        .nodes
        .iter()
        .find(|node| node.requires_node_tls != Some(true))
    {
        let what = format!(
            "node {} is down, or does not authenticate the other nodes yet",
            node.node_id
        );
        return Err(Failure::new(Exit::Failed, what)
            .next("start and upgrade every node, and give all the same key file"));
    }
    client
        .request(&admin::SecureCluster {
            confirm: true,
            force: args.force,
        })
        .await?;
    json["isClosed"] = true.into();
    show_text(
        client_args.output,
        &json,
        &format!("{locked_out}The cluster now refuses plain HTTP and agents without a token.\n"),
    )
}

/// The warnings that `quorate status` prints if the cluster still accepts plain HTTP or unauthenticated machines.
pub(crate) fn warnings(security: Option<&admin::Security>, nodes: &admin::NodeList) -> String {
    let mut lines = String::new();
    if let Some(security) = security.filter(|it| !it.is_closed) {
        let count = security.instances_without_token.len();
        lines += &format!(
            "\nwarning: this cluster accepts plain HTTP, and agents without a token ({count} now); see `quorate secure`\n"
        );
    }
    if nodes
        .nodes
        .iter()
        .any(|node| node.requires_node_tls == Some(false))
    {
        lines += "warning: nodes are accepted without TLS until all of them are upgraded and have the same key file\n";
    }
    lines
}

pub(crate) async fn describe(client: &Client) -> Result<WithJson<admin::Security>, Failure> {
    Ok(client.request_json(&admin::DescribeSecurity).await?)
}

async fn nodes(client: &Client) -> Result<admin::NodeList, Failure> {
    Ok(client.request(&admin::ListNodes::default()).await?)
}

/// Makes a change, and waits until every node has it on disk.
async fn change(
    client: &Client,
    request: &impl quorate_operations::Request<Response = admin::SecurityRevision>,
) -> Result<(), Failure> {
    let admin::SecurityRevision { revision } = client.request(request).await?;
    let deadline = Instant::now() + NODES_TIMEOUT;
    loop {
        let nodes = nodes(client).await?;
        match nodes
            .nodes
            .iter()
            .find(|node| node.security_revision < Some(revision))
        {
            None => return Ok(()),
            Some(node) if Instant::now() > deadline => {
                return Err(Failure::new(
                    Exit::WaitTimedOut,
                    format!("node {} has not stored the new CA", node.node_id),
                )
                .next("start or remove that node, and run the command again"));
            }
            Some(_) => sleep(POLL).await,
        }
    }
}

fn locked_out(security: &admin::Security, nodes: &admin::NodeList) -> String {
    let section = |title: &str, heads: &[&str], rows: Vec<Vec<String>>| {
        if rows.is_empty() {
            format!("{title}: none.\n\n")
        } else {
            format!("{title}:\n{}\n", table(heads, rows.into_iter()))
        }
    };
    let agent = |it: &admin::InstanceWithoutToken| {
        row![
            it.container_instance_arn,
            it.hostname,
            yes_or_no(it.agent_connected)
        ]
    };
    let callers = nodes.nodes.iter().flat_map(|node| {
        node.plain_http_callers
            .iter()
            .flatten()
            .map(|it| row![it.principal, it.source, node.node_id, time(it.last_call_at)])
    });
    section(
        "Agents without a token (run `quorate join` on each; it keeps its tasks)",
        &["INSTANCE", "HOST", "CONNECTED"],
        security.instances_without_token.iter().map(agent).collect(),
    ) + &section(
        "Callers over plain HTTP in the last day (they need https:// and `quorate ca show`)",
        &["PRINCIPAL", "SOURCE", "NODE", "LAST CALL"],
        callers.collect(),
    )
}
