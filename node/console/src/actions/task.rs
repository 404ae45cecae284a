//! Stops a task, or opens a shell in it.

use maud::html;
use quorate_operations::Request as _;
use quorate_operations::ecs;

use super::Outcome;
use super::form::{Form, text_field, value};
use crate::api::Result;
use crate::assets;
use crate::context::Context;
use crate::pages::task::describe;
use crate::ui::layout::Page;
use crate::ui::widgets::card;
use crate::ui::widgets::shell;

pub(crate) fn stop_call(cx: &Context, id: &str, reason: &str) -> ecs::StopTask {
    ecs::StopTask {
        cluster: cx.cluster.clone(),
        task: id.to_owned(),
        reason: Some(reason)
            .filter(|reason| !reason.is_empty())
            .unwrap_or_default()
            .to_owned(),
    }
}

pub(super) async fn stop(cx: &Context, id: &str) -> Result<Outcome> {
    let is_replaced = describe(cx, id).await?.group.starts_with("service:");
    let reason = value(cx, "reason", "");
    let fields = html! {
        p { "Task " code { (id) } " gets SIGTERM, and SIGKILL after its stop timeout." @if is_replaced { " Its service will start a replacement." } }
        (text_field("Reason", "reason", reason, false, "Optional. The stopped task shows it."))
    };
    let form = Form::new(
        "tasks",
        "Stop task".to_owned(),
        "Stop",
        cx.url(&["tasks", id]),
    )
    .destructive()
    .fields(fields);
    form.command(shell(
        &cx.cluster,
        &["quorate", "task", "stop", id],
        &[("--reason", reason)],
    ))
    .send(cx, &stop_call(cx, id, reason), "stop")
    .await
}

pub(crate) fn shell_call(
    cx: &Context,
    id: &str,
    container: &str,
    command: &str,
) -> ecs::ExecuteCommand {
    ecs::ExecuteCommand {
        cluster: cx.cluster.clone(),
        task: id.to_owned(),
        container: container.to_owned(),
        command: command.to_owned(),
        interactive: true,
    }
}

pub(super) async fn open_shell(cx: &Context, id: &str) -> Result<Outcome> {
    let (task, title) = (
        describe(cx, id).await?,
        format!("Shell in {}", quorate_presentation::short_task(id)),
    );
    let names = Vec::from_iter(task.containers.iter().map(|it| it.name.as_str()));
    let (container, command) = (
        value(cx, "container", names.first().unwrap_or(&"")),
        value(cx, "command", "sh"),
    );
    let (call, words) = (
        shell_call(cx, id, container, command),
        shlex::split(command).unwrap_or_default(),
    );
    let line = format!(
        "{} -- {}",
        shell(
            &cx.cluster,
            &["quorate", "exec", id, "--container", container],
            &[]
        ),
        shell("", &Vec::from_iter(words.iter().map(String::as_str)), &[])
    );
    let problem = (!task.enable_execute_command).then_some("The task was started without enableExecuteCommand. Update its service with --enable-execute-command --force-new-deployment.");
    let fields = html! {
        (super::form::select_field("Container", "container", container, &names))
        (text_field("Command", "command", command, true, "The audit log records who opens the shell."))
    };
    let submit = async {
        let session = cx.send(call.clone()).await?.session;
        let path = session
            .stream_url
            .split_once("://")
            .and_then(|(_, rest)| rest.get(rest.find('/')?..))
            .unwrap_or(&session.stream_url);
        let tools = html! { span #session role="status" { "Connecting…" } a href=(cx.here()) { "New session" } };
        let body = html! {
            link rel="stylesheet" href=(assets::url("xterm.css"));
            (card(container, tools, html! { div.shell { div data-path=(path) data-token=(session.token_value) {} } }))
            @for name in ["xterm.js", "shell.js"] { script src=(assets::url(name)) {} }
        };
        Ok(Outcome::Terminal(Box::new(
            Page::new("tasks", &title, body).without_updates(),
        )))
    };
    Form::new("tasks", title.clone(), "Open", cx.url(&["tasks", id]))
        .fields(fields)
        .command(line)
        .problem(problem)
        .run(cx, &[call.to_call()], submit)
        .await
}
