//! Access keys, users and roles.

use futures::TryFutureExt;
use maud::html;
use quorate_operations::{admin, iam};

use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{empty_state, section};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (keys, users, roles) = futures::join!(
        cx.read_if_allowed(admin::ListAccessKeys(admin::AccessKeyRequest::default()))
            .map_ok(|page: admin::AccessKeyList| page.access_keys),
        cx.read_all(iam::ListUsers::default()),
        cx.read_all(iam::ListRoles::default()),
    );
    let no_keys = empty_state(
        "Keys in the settings of nodes are not listed. Create a key for each person:",
        "quorate key create alice",
    );
    let no_users = empty_state(
        "A user has policies that limit what its keys may do:",
        "quorate key create viewer --read-only",
    );
    let no_roles = empty_state(
        "Roles give tasks their rights:",
        "aws iam create-role --role-name web --assume-role-policy-document file://trust.json",
    );
    let body = html! {
        p.hint { "You are signed in as " (cx.request.principal) "." }
        (section("Access keys", keys, |rows| List::new(cx, "Access keys", key_columns(&rows)).sorted("user").show(no_keys)))
        (section("Users", users, |rows| List::new(cx, "Users", user_columns(&rows)).prefix("users.").sorted("user").show_read(no_users)))
        (section("Roles", roles, |rows| List::new(cx, "Roles", role_columns(&rows)).prefix("roles.").sorted("role").show_read(no_roles)))
    };
    Ok(Page::new("access", "Access", body))
}

fn key_columns(items: &[admin::AccessKey]) -> Columns<'_, admin::AccessKey> {
    Columns::of(items)
        .with("Key", Kind::Code, |it| &it.access_key_id)
        .with("User", Kind::Text, |it| &it.user_name)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Created", Kind::Time, |it| it.create_date)
        .with("By", Kind::Arn, |it| &it.created_by)
}

fn user_columns(items: &[iam::User]) -> Columns<'_, iam::User> {
    Columns::of(items)
        .with("User", Kind::Text, |it| &it.user_name)
        .with("ARN", Kind::Code, |it| &it.arn)
        .with("Created", Kind::Time, |it| it.create_date)
}

fn role_columns(items: &[iam::Role]) -> Columns<'_, iam::Role> {
    Columns::of(items)
        .with("Role", Kind::Text, |it| &it.role_name)
        .with("ARN", Kind::Code, |it| &it.arn)
        .with("Created", Kind::Time, |it| it.create_date)
        .with("Description", Kind::Prose, |it| &it.description)
}
