//! `quorate console`: prints a one-time link that signs in to the web console.

use quorate_client::Client;
use serde_json::{Value, json};

use super::ClientArgs;
use crate::failure::Failure;
use crate::render::{show, text};

pub(crate) async fn run(client_args: &ClientArgs) -> Result<(), Failure> {
    show(
        client_args.output,
        &link(&client_args.access.client()?).await?,
        |link| text(link, "/url") + "\n",
    )
}

/// Its `url` and `expiresAt`.
pub(crate) async fn link(client: &Client) -> Result<Value, Failure> {
    let created = client.call_quorate("CreateConsoleLink", json!({})).await?;
    let url = format!(
        "{}{}",
        client.endpoint().trim_end_matches('/'),
        text(&created, "/path")
    );
    Ok(json!({"url": url, "expiresAt": created["expiresAt"]}))
}
