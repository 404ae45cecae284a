//! `quorate quota`: the limits on what can be stored.

use clap::Subcommand;
use quorate_operations::admin;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show, table};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List the quotas, and how much of each is used
    Ls,
    /// Change a quota. Existing resources are kept even if they exceed the new limit
    Set {
        /// Name of the quota, as `quorate quota ls` shows it
        name: String,
        /// The new limit
        value: u64,
    },
    /// Reset a quota to its default
    Reset {
        /// Name of the quota, as `quorate quota ls` shows it
        name: String,
    },
}

pub(crate) async fn run(command: QuotaCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let answer = match command {
        QuotaCommand::Ls => client.request_json(&admin::DescribeQuotas).await?,
        QuotaCommand::Set { name, value } => {
            client
                .request_json(&admin::SetQuota {
                    name,
                    value: Some(value),
                })
                .await?
        }
        QuotaCommand::Reset { name } => {
            client
                .request_json(&admin::SetQuota { name, value: None })
                .await?
        }
    };
    show(client_args.output, &answer, |answer: &admin::QuotaList| {
        let row = |it: &admin::Quota| row![it.name, it.used, it.value, it.default, it.counts];
        table(
            &["QUOTA", "USED", "LIMIT", "DEFAULT", "COUNTS"],
            answer.quotas.iter().map(row),
        )
    })
}
