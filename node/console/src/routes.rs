//! Maps a path to a page or an action.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_operations::admin;

use crate::actions::{self, Outcome};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::pages::{
    access, alarms, balancers, chaos, control_plane, definitions, history, images, instances, logs,
    overview, placement, projects, schedules, secrets, service, services, task, tasks, volumes,
};
use crate::ui::layout::{self, Page};
use crate::{Reply, Request};

/// Answers a request of a signed-in user.
pub async fn respond(request: Request) -> Reply {
    let mut cx = Context::new(request);
    // Requests for page fragments name their cluster, so the list of clusters is not loaded for them.
    match cx.segments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["parts", "logs"] => return layout::part(logs::next(&cx).boxed().await),
        ["parts", "download", _] => {
            return logs::download(&cx).boxed().await.map_or_else(
                |error| layout::render(&cx, &Page::failed(&cx, &error)),
                Reply::Download,
            );
        }
        ["parts", "placement", id] => {
            return layout::part(placement::summary(&cx, id).boxed().await);
        }
        _ => {}
    }
    cx.load_clusters().boxed().await;
    let outcome = match resolve_moment(&mut cx).boxed().await {
        Ok(None) => route(&cx).await,
        Ok(Some(absolute)) => Ok(Outcome::Redirect(cx.here().with("at", absolute))),
        Err(error) => Err(error),
    };
    match outcome {
        Ok(Outcome::Redirect(url)) => Reply::Redirect(url.to_string()),
        Ok(Outcome::Page(page)) => layout::render(&cx, &page),
        Ok(Outcome::Terminal(page)) => match layout::render(&cx, &page) {
            Reply::Html(_, html) => Reply::Terminal(html),
            other => other,
        },
        Err(error)
            if error.status == 404
                && let Some(url) = task::elsewhere(&cx).boxed().await =>
        {
            Reply::Redirect(url.to_string())
        }
        Err(error) => layout::render(&cx, &Page::failed(&cx, &error)),
    }
}

/// Sets the page's clock. An age such as `10m` is returned as a time, so that the URL keeps its meaning.
async fn resolve_moment(cx: &mut Context) -> Result<Option<String>> {
    let Some(at) = cx.at.clone() else {
        return Ok(None);
    };
    let resolved: admin::History = cx
        .send(admin::DescribeHistory {
            at: Some(at.clone()),
        })
        .await?;
    cx.clock_s = resolved.time.unwrap_or(cx.clock_s);
    let is_age = resolved.time.is_some() && at.parse::<Timestamp>().is_err();
    Ok(is_age.then(|| quorate_presentation::time(resolved.time)))
}

fn route(cx: &Context) -> BoxFuture<'_, Result<Outcome>> {
    let path: Vec<&str> = cx.segments.iter().map(String::as_str).collect();
    if let Some(action) = actions::find(cx, &path) {
        return action;
    }
    let page = match path[..] {
        _ if cx.request.form.is_some() => no_such_page(),
        [] => overview::page(cx).boxed(),
        ["projects"] => projects::page(cx).boxed(),
        ["projects", name] => projects::detail(cx, name).boxed(),
        ["projects", name, "versions", number] => projects::version(cx, name, number).boxed(),
        ["services"] => services::page(cx).boxed(),
        ["services", name] => service::page(cx, name, "").boxed(),
        ["services", name, tab] => service::page(cx, name, tab).boxed(),
        ["tasks"] => tasks::page(cx).boxed(),
        ["tasks", id] => task::page(cx, id, "").boxed(),
        ["tasks", id, tab] => task::page(cx, id, tab).boxed(),
        ["instances"] => instances::page(cx).boxed(),
        ["instances", id] => instances::detail(cx, id).boxed(),
        ["definitions"] => definitions::families(cx).boxed(),
        ["definitions", family] => definitions::revisions(cx, family).boxed(),
        ["definitions", family, revision] => definitions::detail(cx, family, revision).boxed(),
        ["diff"] => definitions::diff(cx).boxed(),
        ["balancers"] => balancers::page(cx).boxed(),
        ["balancers", name] => balancers::detail(cx, name).boxed(),
        ["schedules"] => schedules::page(cx).boxed(),
        ["schedules", "runs"] => schedules::detail(cx).boxed(),
        ["alarms"] => alarms::page(cx).boxed(),
        ["alarms", "alarm"] => alarms::detail(cx).boxed(),
        ["chaos"] => chaos::page(cx).boxed(),
        ["chaos", id] => chaos::report(cx, id).boxed(),
        ["volumes"] => volumes::page(cx).boxed(),
        ["volumes", name] => volumes::detail(cx, name).boxed(),
        ["volumes", _, "jobs", id] => volumes::job(cx, id).boxed(),
        ["images"] => images::page(cx).boxed(),
        ["images", "repository"] => images::detail(cx).boxed(),
        ["secrets"] => secrets::page(cx).boxed(),
        ["access"] => access::page(cx).boxed(),
        ["control-plane"] => control_plane::page(cx).boxed(),
        ["history"] => history::page(cx).boxed(),
        _ => no_such_page(),
    };
    page.map(|page| page.map(Outcome::from)).boxed()
}

pub(crate) fn no_such_page<'a, T: Send + 'a>() -> BoxFuture<'a, Result<T>> {
    futures::future::err(ApiError::not_found("There is no such page.")).boxed()
}
