//! The registry's repositories, their images, and what uses each.

use quorate_operations::admin;
use quorate_presentation::bytes;

use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::empty_state;

const EMPTY: &str = "Send an image from your Docker engine to the cluster:";

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let rows = cx
        .read_all(admin::ListRepositorySummaries::default())
        .await?;
    let columns = Columns::of(&rows)
        .with("Name", Kind::Text, |it| &it.name)
        .with("Images", Kind::Number, |it| it.image_count)
        .with("In task definitions", Kind::Code, |it| &it.uri)
        .with("Not applied", Kind::Text, |it| it.not_applied.join(", "))
        .link(|it| {
            cx.url(&["images", "repository"])
                .with("name", &it.name)
                .to_string()
        });
    Ok(Page::new(
        "images",
        "Images",
        List::new(cx, "Repositories", columns)
            .sorted("name")
            .show_read(empty_state(EMPTY, "quorate image push web:1")),
    ))
}

pub(crate) async fn detail(cx: &Context) -> Result<Page> {
    let name = cx.param("name");
    let rows = cx
        .read_all(admin::ListImageSummaries {
            repository_name: name.to_owned(),
            ..Default::default()
        })
        .await?;
    let columns = Columns::of(&rows)
        .with("Tags", Kind::Text, |it| it.tags.join(", "))
        .with("Digest", Kind::Code, |it| format!("{:.19}", it.digest))
        .with("Size", Kind::Text, |it| bytes(it.bytes))
        .with("Pushed", Kind::Time, |it| it.pushed_at)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Used by", Kind::Prose, |it| it.used_by.join(", "));
    Ok(Page::new(
        "images",
        name,
        List::new(cx, "Images", columns)
            .show_read(empty_state(EMPTY, &format!("quorate image push {name}:1"))),
    ))
}
