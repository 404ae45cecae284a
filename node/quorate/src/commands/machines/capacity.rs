//! `quorate capacity`: the machines of managed scaling.

use quorate_operations::admin;

use crate::commands::ClientArgs;
use crate::escape;
use crate::failure::Failure;
use crate::render::{row, show, table, time};
use crate::response::Requests;

pub(crate) async fn run(client_args: &ClientArgs) -> Result<(), Failure> {
    let answer = client_args
        .access
        .client()?
        .request_json(&admin::DescribeManagedScaling)
        .await?;
    show(
        client_args.output,
        &answer,
        |answer: &admin::ManagedScaling| match &answer.capacity_providers[..] {
            [] => "No capacity provider has managed scaling.\n".to_owned(),
            providers => providers
                .iter()
                .map(provider)
                .collect::<Vec<_>>()
                .join("\n"),
        },
    )
}

fn provider(provider: &admin::ScalingProvider) -> String {
    let row = |one: &admin::ScaledMachine| {
        row![
            one.name,
            one.status,
            time(one.since),
            one.instance_id,
            one.error,
        ]
    };
    let problem = provider
        .problem
        .as_ref()
        .map(|problem| format!("; {problem}"))
        .unwrap_or_default();
    let desired = provider.desired_count.unwrap_or(0);
    let head = format!(
        "{} (group {}), desired instances: {desired}{problem}",
        provider.name,
        provider.group.as_deref().unwrap_or_default()
    );
    format!(
        "{}\n{}",
        escape::value(&head),
        table(
            &["MACHINE", "STATUS", "SINCE", "INSTANCE", "LAST ERROR"],
            provider.machines.iter().map(row)
        )
    )
}
