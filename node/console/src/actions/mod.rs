//! The pages that change something. A GET shows the form and the equivalent command, and a POST makes the calls.

pub(crate) mod editor;
pub(crate) mod express;
mod form;
pub(crate) mod instance;
pub(crate) mod join;
pub(crate) mod launch;
pub(crate) mod project;
pub(crate) mod schedule;
pub(crate) mod service;
pub(crate) mod task;
pub(crate) mod volume;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::url::Url;

pub(crate) enum Outcome {
    Page(Box<Page>),
    Terminal(Box<Page>),
    Redirect(Url),
}

impl From<Page> for Outcome {
    fn from(page: Page) -> Self {
        Self::Page(Box::new(page))
    }
}

pub(crate) fn find<'a>(
    cx: &'a Context,
    path: &[&'a str],
) -> Option<BoxFuture<'a, Result<Outcome>>> {
    Some(match *path {
        ["create-service"] => launch::create_service(cx).boxed(),
        ["launch"] => express::launch(cx).boxed(),
        ["tasks", id, "shell"] => task::open_shell(cx, id).boxed(),
        ["schedules", "create"] => schedule::create(cx).boxed(),
        ["schedules", verb @ ("pause" | "resume")] => schedule::switch(cx, verb).boxed(),
        ["run-task"] => launch::run_task(cx).boxed(),
        ["edit-definition"] => editor::edit(cx).boxed(),
        ["join"] => join::create_token(cx).boxed(),
        ["projects", name, "roll-back"] => project::roll_back(cx, name).boxed(),
        ["volumes", name, "back-up"] => volume::back_up(cx, name).boxed(),
        ["volumes", name, "restore"] => volume::restore(cx, name).boxed(),
        ["services", name, "restart"] => service::restart(cx, name).boxed(),
        ["services", name, "scale"] => service::scale(cx, name).boxed(),
        ["services", name, "deploy"] => service::deploy(cx, name).boxed(),
        ["services", name, "roll-back"] => service::roll_back(cx, name).boxed(),
        ["services", name, "continue"] => service::resume(cx, name).boxed(),
        ["services", name, "delete"] => service::delete(cx, name).boxed(),
        ["tasks", id, "stop"] => task::stop(cx, id).boxed(),
        ["instances", id, "drain"] => instance::drain(cx, id).boxed(),
        ["instances", id, "activate"] => instance::activate(cx, id).boxed(),
        ["schedules", "run"] => schedule::run(cx).boxed(),
        _ => return None,
    })
}
