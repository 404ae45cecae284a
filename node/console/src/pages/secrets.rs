//! The names of secrets and parameters. The console never asks for a value.

use maud::html;
use serde_json::json;

use crate::api::{Result, call};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{begin, section};

const SECRETS: &[Column] = &[
    ("Name", "/Name", Kind::Code),
    ("Changed", "/LastChangedDate", Kind::Time),
    ("Description", "/Description", Kind::Prose),
];
const PARAMETERS: &[Column] = &[
    ("Name", "/Name", Kind::Code),
    ("Type", "/Type", Kind::Text),
    ("Version", "/Version", Kind::Number),
    ("Changed", "/LastModifiedDate", Kind::Time),
];

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (secrets, parameters) = futures::join!(
        cx.read_all(
            call("secretsmanager", "ListSecrets", json!({"MaxResults": 100})),
            "/SecretList"
        ),
        cx.read_all(
            call("ssm", "DescribeParameters", json!({"MaxResults": 50})),
            "/Parameters"
        ),
    );
    let no_secrets = begin(
        "Containers get secrets as environment variables. Store one from standard input:",
        "quorate secret set db-password",
    );
    let no_parameters = begin(
        "Parameters hold settings that tasks share:",
        "aws ssm put-parameter --name /app/mode --type String --value test",
    );
    let body = html! {
        (section("Secrets Manager", secrets, |rows| List::new(cx, "Secrets Manager", SECRETS).sorted("name").show_read(rows, no_secrets)))
        (section("Parameter Store", parameters, |rows| List::new(cx, "Parameter Store", PARAMETERS).prefix("parameters.").sorted("name").show_read(rows, no_parameters)))
        p.hint { "Values are never shown here." }
    };
    Ok(Page::new("secrets", "Secrets", body))
}
