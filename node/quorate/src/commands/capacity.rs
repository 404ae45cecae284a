//! `quorate capacity`: the machines of managed scaling.

use serde_json::{Value, json};

use super::ClientArgs;
use crate::escape;
use crate::failure::Failure;
use crate::render::{list, show, table, text, time};

pub(crate) async fn run(client_args: &ClientArgs) -> Result<(), Failure> {
    let answer = client_args
        .access
        .client()?
        .call_quorate("DescribeManagedScaling", json!({}))
        .await?;
    show(client_args.output, &answer, |answer| {
        match list(answer, "/capacityProviders") {
            [] => "No capacity provider has managed scaling.\n".to_owned(),
            providers => providers
                .iter()
                .map(provider)
                .collect::<Vec<_>>()
                .join("\n"),
        }
    })
}

fn provider(provider: &Value) -> String {
    let row = |one: &Value| {
        vec![
            text(one, "/name"),
            text(one, "/status"),
            time(&one["since"]),
            text(one, "/instanceId"),
            text(one, "/error"),
        ]
    };
    let problem = provider["problem"]
        .as_str()
        .map(|problem| format!("; {problem}"))
        .unwrap_or_default();
    let desired = provider["desiredCount"].as_u64().unwrap_or(0);
    let head = format!(
        "{} (group {}) wants {desired} instances{problem}",
        text(provider, "/name"),
        text(provider, "/group")
    );
    format!(
        "{}\n{}",
        escape::value(&head),
        table(
            &["MACHINE", "STATUS", "SINCE", "INSTANCE", "LAST ERROR"],
            list(provider, "/machines").iter().map(row)
        )
    )
}
