//! A cluster's sticky volumes, with their backups and running jobs.

use std::collections::BTreeMap;

use maud::{Markup, html};
use quorate_operations::admin;
use quorate_presentation::bytes;

use crate::actions;
use crate::api::Result;
use crate::context::Context;
use crate::ui::format::{duration, words};
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{
    Tone, badge, card, command, empty_state, facts, message, moment, notice, resource, shell,
};

fn progress(job: &admin::VolumeJob) -> String {
    let words = format!(
        "{} {}: {}",
        job.kind,
        job.id,
        job.phase.as_deref().unwrap_or_default()
    );
    format!(
        "{}, {} read",
        words.to_lowercase().replace('_', " "),
        bytes(job.done_bytes)
    )
}

pub(crate) async fn describe(cx: &Context, name: &str) -> Result<admin::BackedUpVolume> {
    let call = admin::DescribeVolumeBackups {
        cluster: Some(cx.cluster.clone()),
        name: Some(name.to_owned()),
    };
    cx.read_one(
        call,
        |list: admin::VolumeBackupList| list.volumes,
        &format!("volume {name}"),
    )
    .await
}

/// The current and the old copies of the cluster's volumes. The lists are empty if the user may not list them.
async fn copies(cx: &Context) -> (Vec<admin::VolumeCopy>, Vec<admin::VolumeCopy>) {
    let call = admin::ListVolumes(admin::VolumeRequest {
        cluster: Some(cx.cluster.clone()),
        ..Default::default()
    });
    let list: admin::VolumeList = cx.read_if_allowed(call).await.unwrap_or_default();
    let all = list.copies.into_iter();
    all.partition(|it| it.status == "CURRENT")
}

/// A suffix that says what is wrong with a backup. It is empty if no fault is known.
pub(crate) fn flaw(backup: &admin::VolumeBackup) -> &'static str {
    match (backup.missing, backup.damaged) {
        (true, _) => " (missing)",
        (false, true) => " (damaged)",
        (false, false) => "",
    }
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let list: admin::VolumeBackupList = cx.or_empty(
        cx.read(admin::DescribeVolumeBackups {
            cluster: Some(cx.cluster.clone()),
            ..Default::default()
        })
        .await,
    )?;
    let (copies, _) = copies(cx).await;
    let sizes = BTreeMap::from_iter(
        copies
            .into_iter()
            .map(|it| (it.location.name, it.size_bytes)),
    );
    let columns = Columns::of(&list.volumes)
        .with("Name", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Machine", Kind::Text, |it| it.hostname.clone())
        .with("Size", Kind::Bytes, |it| sizes.get(&it.name))
        .with("Schedule", Kind::Code, |it| {
            it.settings.get("schedule").cloned()
        })
        .with("Newest backup", Kind::Time, |it| {
            it.backups.first().map(|it| it.started_at)
        })
        .with("Job", Kind::Text, |it| it.job.as_ref().map(progress))
        .link(|it| cx.link(&["volumes", &it.name]));
    let empty = empty_state(
        "The named volumes of a Compose file, and those with the label quorate.sticky=true, appear here:",
        "quorate up",
    );
    Ok(Page::new(
        "volumes",
        "Volumes",
        List::new(cx, "Sticky volumes", columns)
            .sorted("name")
            .show_read(empty),
    ))
}

pub(crate) async fn detail(cx: &Context, name: &str) -> Result<Page> {
    let volume = describe(cx, name).await?;
    let offered = actions::volume::offered(cx, &volume).await;
    let (copies, mut old) = copies(cx).await;
    old.retain(|it| it.location.name == name);
    let copy = copies.iter().find(|it| it.location.name == name);
    let columns = Columns::of(&volume.backups)
        .with("Backup", Kind::Code, |it| &it.id)
        .with("Started", Kind::Time, |it| it.started_at)
        .with("Size", Kind::Bytes, |it| it.bytes)
        .with("Added", Kind::Bytes, |it| it.added_bytes)
        .with("Consistency", Kind::Text, |it| &it.consistency)
        .with("Destination", Kind::Text, |it| {
            format!("{}{}", it.destination, flaw(it))
        });
    let settings = Vec::from_iter(
        volume
            .settings
            .iter()
            .map(|(key, value)| (key.as_str(), value as &dyn maud::Render)),
    );
    let body = html! {
        @if !volume.detail.is_empty() { (notice(Tone::Bad, message(cx, &volume.detail))) }
        @if volume.needs_recovery && volume.hostname.is_some() { (notice(Tone::Bad, html! {
            "The volume's machine does not report. If the machine is gone for good, recover the volume from a backup:"
            (command(&shell(&cx.cluster, &["quorate", "volume", "recover", name], &[])))
        })) }
        @if let Some(job) = &volume.job { (notice(Tone::Busy, html! { a href=(cx.url(&["volumes", name, "jobs", &job.id])) { (progress(job)) } })) }
        div.columns { (card("Details", "", details(cx, &volume, copy))) (card("Settings", "", facts(&settings))) }
        @if !old.is_empty() { (old_copies(cx, name, &old)) }
        (List::new(cx, "Backups", columns).show_read(empty_state("This volume has no backups yet. Make the first backup:", &format!("quorate volume backup {name} --cluster {}", cx.cluster))))
    };
    Ok(Page::new("volumes", name, body)
        .badge(badge(&volume.status))
        .actions(offered))
}

fn old_copies(cx: &Context, name: &str, copies: &[admin::VolumeCopy]) -> Markup {
    let body = html! {
        @for copy in copies { p {
            (badge(&copy.status)) " " (copy.location.hostname)
            @if let Some(generation) = copy.location.generation { ", generation " (generation) }
            @if let Some(size) = copy.size_bytes { ", " (bytes(size)) }
        } }
        p.hint { "These copies keep their data until you delete them. This command lists them:" }
        (command(&shell(&cx.cluster, &["quorate", "volume", "ls"], &[])))
    };
    card(&format!("Other copies of {name}"), "", body)
}

fn details(
    cx: &Context,
    volume: &admin::BackedUpVolume,
    copy: Option<&admin::VolumeCopy>,
) -> Markup {
    let size = copy.map(|it| {
        it.size_bytes
            .map_or_else(|| "Not measured yet".to_owned(), bytes)
    });
    let instance = copy.map(|it| resource(cx, &it.location.container_instance_arn));
    let restore = html! { @if let Some(job) = &volume.last_restore {
        a href=(cx.url(&["volumes", &volume.name, "jobs", &job.id])) { (moment(cx, job.started_at)) } " " (badge(&job.status))
    } };
    facts(&[
        ("Size", &size.unwrap_or_default()),
        ("Machine", &volume.hostname.as_deref().unwrap_or("None")),
        ("Instance", &instance.unwrap_or_default()),
        ("Mounted with", &links(cx, &volume.companions)),
        ("Next backup", &moment(cx, volume.next_backup_at)),
        ("Verified", &moment(cx, volume.verified_at)),
        ("Restored", &restore),
    ])
}

fn links(cx: &Context, names: &[String]) -> Markup {
    html! { @for name in names { p { a href=(cx.url(&["volumes", name])) { (name) } } } }
}

/// The page of a running or finished job, such as a backup or a restore.
pub(crate) async fn job(cx: &Context, id: &str) -> Result<Page> {
    let call = admin::DescribeVolumeJob(admin::VolumeJobId {
        cluster: Some(cx.cluster.clone()),
        id: id.to_owned(),
    });
    let job: admin::VolumeJob = cx.read(call).await?;
    let span = |ms: Option<u64>| html! { @if let Some(ms) = ms { (duration(ms as f64 / 1000.0)) } };
    let details = facts(&[
        ("Volumes", &links(cx, &job.volumes)),
        ("Backup", &job.backup.as_deref().unwrap_or_default()),
        ("Started", &moment(cx, job.started_at)),
        ("Phase", &words(job.phase.as_deref().unwrap_or_default())),
        (
            "Read",
            &html! { @if job.done_bytes > 0 { (bytes(job.done_bytes)) } },
        ),
        ("Tasks paused for", &span(job.pause_ms)),
        ("Tasks stopped for", &span(job.stopped_ms)),
    ]);
    let cancel = shell(
        &cx.cluster,
        &["quorate", "volume", "job", &job.id, "--cancel"],
        &[],
    );
    let body = html! {
        @if let Some(reason) = &job.reason { (notice(Tone::Bad, message(cx, reason))) }
        @if job.skipped_count > 0 { (notice(Tone::Warn, html! {
            "Files and directories that lack data: " (job.skipped_count) @for path in &job.skipped_paths { p { code { (message(cx, path)) } } }
        })) }
        (card("Job", "", details))
        @if job.phase.is_some() { p.hint { "The job continues if you leave this page. This command cancels the job:" } (command(&cancel)) }
    };
    let title = format!("{} {}", words(&job.kind), job.id);
    Ok(Page::new("volumes", title, body).badge(badge(&job.status)))
}
