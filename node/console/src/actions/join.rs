//! Creates a join token, and shows the line that adds a machine.

use maud::html;
use quorate_operations::Request as _;
use quorate_operations::admin;

use super::Outcome;
use super::form::{Form, count, number_field, select_field, value};
use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::widgets::{card, command, moment, shell};

pub(crate) fn token_call(cx: &Context, role: &str, uses: u32) -> admin::CreateJoinToken {
    admin::CreateJoinToken {
        role: role.to_owned(),
        cluster: (role == "agent").then_some(&cx.cluster).cloned(),
        uses: Some(uses),
        ..Default::default()
    }
}

pub(super) async fn create_token(cx: &Context) -> Result<Outcome> {
    let (role, typed) = (value(cx, "role", "agent"), value(cx, "count", "1"));
    let (uses, problem) = count(typed);
    let fields = html! {
        p { "An agent runs tasks of the cluster " (cx.cluster) ". A node is a member of the control plane." }
        (select_field("Role", "role", role, &["agent", "node"]))
        (number_field("Number of machines", typed, 1))
    };
    let line = shell(
        if role == "agent" { &cx.cluster } else { "" },
        &["quorate", "token", "create"],
        &[("--role", role), ("--uses", typed)],
    );
    let form = Form::new(
        "control-plane",
        "Add a machine".to_owned(),
        "Create token",
        cx.url(&["control-plane"]),
    )
    .fields(fields)
    .command(line)
    .problem(problem);
    let request = token_call(cx, role, uses);
    let needs = [request.to_call()];
    let submit = async {
        let token: admin::JoinToken = cx.send(request).await?;
        let body = html! { div.padded {
            p { "Run this as root on the new machine. It is shown only once, and expires " (moment(cx, token.expires_at)) "." }
            (command(&format!("quorate join {}", token.token)))
        } };
        Ok(Page::new(
            "control-plane",
            "Add a machine",
            card("Join line", "", body),
        )
        .without_updates()
        .into())
    };
    form.run(cx, &needs, submit).await
}
