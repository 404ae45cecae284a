//! The names of secrets and parameters. The console never asks for a value.

use maud::html;
use quorate_operations::{WithJson, secrets, ssm};

use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{empty_state, section};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (secrets, parameters) = futures::join!(
        cx.read_all(secrets::ListSecrets {
            max_results: Some(100),
            ..Default::default()
        }),
        cx.read_all(ssm::DescribeParameters {
            max_results: Some(50),
            ..Default::default()
        }),
    );
    let no_secrets = empty_state(
        "Containers get secrets as environment variables. Store one from standard input:",
        "quorate secret set db-password",
    );
    let no_parameters = empty_state(
        "Parameters hold settings that tasks share:",
        "aws ssm put-parameter --name /app/mode --type String --value test",
    );
    let body = html! {
        (section("Secrets Manager", secrets, |rows| List::new(cx, "Secrets Manager", secret_columns(&rows)).sorted("name").show_read(no_secrets)))
        (section("Parameter Store", parameters, |rows| List::new(cx, "Parameter Store", parameter_columns(&rows)).prefix("parameters.").sorted("name").show_read(no_parameters)))
        p.hint { "Values are never shown here." }
    };
    Ok(Page::new("secrets", "Secrets", body))
}

fn secret_columns(
    items: &[WithJson<secrets::SecretListEntry>],
) -> Columns<'_, WithJson<secrets::SecretListEntry>> {
    Columns::of(items)
        .with("Name", Kind::Code, |it| &it.name)
        .with("Changed", Kind::Time, |it| it.last_changed_date)
        .with("Description", Kind::Prose, |it| &it.description)
}

fn parameter_columns(items: &[ssm::ParameterMetadata]) -> Columns<'_, ssm::ParameterMetadata> {
    Columns::of(items)
        .with("Name", Kind::Code, |it| &it.name)
        .with("Type", Kind::Text, |it| &it.r#type)
        .with("Version", Kind::Number, |it| it.version)
        .with("Changed", Kind::Time, |it| it.last_modified_date)
}
