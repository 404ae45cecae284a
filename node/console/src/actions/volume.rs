//! Actions on a sticky volume: back it up, and restore a backup. Each action starts a job, and leads to the job's page.

use maud::{Markup, html};
use quorate_operations::Request;
use quorate_operations::admin;
use quorate_operations::admin::{BackedUpVolume, VolumeBackup, VolumeJob};
use quorate_presentation::{bytes, time};
use quorate_resources::extensions::COLOCATION_SUFFIX;

use super::Outcome;
use super::form::{Form, confirmation_field, is_confirmed, is_submitted, value};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::pages::volumes::{describe, flaw};
use crate::ui::format::{age, joined};
use crate::ui::widgets::{button, primary_button, shell};

fn backup_call(cx: &Context, name: &str) -> admin::BackUpVolume {
    admin::BackUpVolume(admin::VolumeJobRequest {
        cluster: Some(cx.cluster.clone()),
        name: name.to_owned(),
        ..Default::default()
    })
}

fn restore_call(cx: &Context, name: &str, backup: &str) -> admin::RestoreVolume {
    admin::RestoreVolume(admin::VolumeJobRequest {
        cluster: Some(cx.cluster.clone()),
        name: name.to_owned(),
        backup: Some(backup.to_owned()),
        ..Default::default()
    })
}

/// The buttons of the actions that apply now and that the user may take.
pub(crate) async fn offered(cx: &Context, volume: &BackedUpVolume) -> Markup {
    if volume.needs_recovery || volume.job.as_ref().is_some_and(|it| it.phase.is_some()) {
        return Markup::default();
    }
    let name = &volume.name;
    let may_back_up = volume.hostname.is_some() && cx.may(&backup_call(cx, name)).await;
    let may_restore = !volume.backups.is_empty() && cx.may(&restore_call(cx, name, "")).await;
    html! {
        (button(may_restore, cx.url(&["volumes", name, "restore"]), "Restore"))
        (primary_button(may_back_up, cx.url(&["volumes", name, "back-up"]), "Back up"))
    }
}

pub(super) async fn back_up(cx: &Context, name: &str) -> Result<Outcome> {
    let volume = describe(cx, name).await?;
    let setting = |key: &str| volume.settings.get(key).map(String::as_str);
    let fields = html! { p {
        "This backs up " strong { (with_companions(&volume)) }
        @if let Some(destination) = setting("destination") { " to the destination " (destination) } ". "
        @match setting("consistency") {
            Some("stop") => { "The volume's task is stopped while the last changes are copied." }
            Some("pause") => { "The volume's task is paused while the last changes are copied." }
            _ => {}
        }
    } };
    let form = form(cx, name, "Back up").fields(fields).command(shell(
        &cx.cluster,
        &["quorate", "volume", "backup", name],
        &[],
    ));
    start_job(cx, name, form, backup_call(cx, name)).await
}

pub(super) async fn restore(cx: &Context, name: &str) -> Result<Outcome> {
    let volume = describe(cx, name).await?;
    let default = volume.default_backup.as_ref().or(volume.backups.first());
    let default =
        default.ok_or_else(|| ApiError::invalid("The volume has no backup to restore."))?;
    let chosen = value(cx, "backup", &default.id);
    let problem = if volume.backups.iter().any(|it| it.id == chosen) {
        (is_submitted(cx) && !is_confirmed(cx))
            .then_some("Confirm that the backup replaces the current data.")
    } else {
        Some("The volume has no such backup. Choose a backup from the list.")
    };
    let fields = html! {
        @if volume.hostname.is_some() { p {
            "This restores " strong { (with_companions(&volume)) } ", and restarts the services that use the data. "
            "The services will no longer see what was written after the backup. The current data stays on its machine as an old copy."
        } } @else { p {
            "This restores " strong { (name) } ", and every other volume of the backup that no machine has."
        } }
        label { span { "Backup" } select name="backup" required {
            @for backup in &volume.backups { option value=(backup.id) selected[backup.id == chosen] { (summary(cx, backup)) } }
        } }
        (confirmation_field("Replace the current data"))
    };
    let form = form(cx, name, "Restore")
        .destructive()
        .fields(fields)
        .problem(problem)
        .command(shell(
            &cx.cluster,
            &["quorate", "volume", "restore", name],
            &[("--backup", chosen)],
        ));
    start_job(cx, name, form, restore_call(cx, name, chosen)).await
}

fn form(cx: &Context, name: &str, verb: &'static str) -> Form {
    Form::new(
        "volumes",
        format!("{verb} {name}"),
        verb,
        cx.url(&["volumes", name]),
    )
}

/// The names of the volume and of the other volumes with data that a job handles together with it.
fn with_companions(volume: &BackedUpVolume) -> String {
    let others = volume
        .companions
        .iter()
        .filter(|it| !it.ends_with(COLOCATION_SUFFIX));
    joined(std::iter::once(&volume.name).chain(others))
}

fn summary(cx: &Context, backup: &VolumeBackup) -> String {
    format!(
        "{} ({}), {}, {}{}",
        time(backup.started_at),
        age(cx.clock_s - backup.started_at),
        bytes(backup.bytes),
        backup.id,
        flaw(backup)
    )
}

async fn start_job(
    cx: &Context,
    name: &str,
    form: Form,
    call: impl Request<Response = VolumeJob>,
) -> Result<Outcome> {
    let needs = [call.to_call()];
    let submit = async {
        let job: VolumeJob = cx.send(call).await?;
        Ok(Outcome::Redirect(
            cx.url(&["volumes", name, "jobs", &job.id]),
        ))
    };
    form.run(cx, &needs, submit).await
}
