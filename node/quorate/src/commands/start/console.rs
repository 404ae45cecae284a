//! `quorate console`: prints a one-time link that signs in to the web console.

use quorate_client::Client;
use quorate_operations::admin;
use serde::Serialize;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::show_text;
use crate::response::Requests;

pub(crate) async fn run(client_args: &ClientArgs) -> Result<(), Failure> {
    let link = link(&client_args.access.client()?).await?;
    show_text(client_args.output, &link, &format!("{}\n", link.url))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Link {
    pub(crate) url: String,
    expires_at: f64,
}

pub(crate) async fn link(client: &Client) -> Result<Link, Failure> {
    let created = client.request(&admin::CreateConsoleLink).await?;
    Ok(Link {
        url: format!(
            "{}{}",
            client.endpoint().trim_end_matches('/'),
            created.path
        ),
        expires_at: created.expires_at,
    })
}
