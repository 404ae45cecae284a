//! A cluster's sticky volumes, with their backups and running jobs.

use maud::html;
use quorate_presentation::bytes;
use quorate_responses::admin;
use serde_json::json;

use crate::api::{Result, quorate};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, card, empty_state, facts, notice};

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

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let list: admin::VolumeBackupList = cx.or_empty(
        cx.read(quorate(
            "DescribeVolumeBackups",
            json!({"cluster": cx.cluster}),
        ))
        .await,
    )?;
    let columns = Columns::of(&list.volumes)
        .with("Name", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Machine", Kind::Text, |it| it.hostname.clone())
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
    let mut list: admin::VolumeBackupList = cx
        .read(quorate(
            "DescribeVolumeBackups",
            json!({"cluster": cx.cluster, "name": name}),
        ))
        .await?;
    let volume = list.volumes.pop().unwrap_or_default();
    let columns = Columns::of(&volume.backups)
        .with("Backup", Kind::Code, |it| &it.id)
        .with("Started", Kind::Time, |it| it.started_at)
        .with("Size", Kind::Text, |it| bytes(it.bytes))
        .with("Added", Kind::Text, |it| bytes(it.added_bytes))
        .with("Consistency", Kind::Text, |it| &it.consistency)
        .with("Destination", Kind::Text, |it| match it.missing {
            true => format!("{} (missing)", it.destination),
            false => it.destination.clone(),
        });
    let settings = Vec::from_iter(
        volume
            .settings
            .iter()
            .map(|(key, value)| (key.as_str(), value as &dyn maud::Render)),
    );
    let body = html! {
        @if !volume.detail.is_empty() { (notice(Tone::Bad, &volume.detail)) }
        @if let Some(job) = &volume.job { (notice(Tone::Busy, progress(job))) }
        (List::new(cx, "Backups", columns).show_read(empty_state("This volume has no backups yet. Make the first backup:", &format!("quorate volume backup {name} --cluster {}", cx.cluster))))
        (card("Settings", "", facts(&settings)))
    };
    Ok(Page::new("volumes", name, body))
}
