//! Access keys, users and roles.

use maud::html;
use serde_json::json;

use crate::api::{Result, call, quorate};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{begin, section};

const KEYS: &[Column] = &[
    ("Key", "/accessKeyId", Kind::Code),
    ("User", "/userName", Kind::Text),
    ("Status", "/status", Kind::Status),
    ("Created", "/createDate", Kind::Time),
    ("By", "/createdBy", Kind::Arn),
];
const USERS: &[Column] = &[
    ("User", "/UserName", Kind::Text),
    ("ARN", "/Arn", Kind::Code),
    ("Created", "/CreateDate", Kind::Time),
];
const ROLES: &[Column] = &[
    ("Role", "/RoleName", Kind::Text),
    ("ARN", "/Arn", Kind::Code),
    ("Created", "/CreateDate", Kind::Time),
    ("Description", "/Description", Kind::Prose),
];

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (keys, users, roles) = futures::join!(
        cx.read_all(quorate("ListAccessKeys", json!({})), "/accessKeys"),
        cx.read_all(call("iam", "ListUsers", json!({})), "/Users"),
        cx.read_all(call("iam", "ListRoles", json!({})), "/Roles"),
    );
    let no_keys = begin(
        "Keys in the settings of nodes are not listed. Create one for each person:",
        "quorate key create alice",
    );
    let no_users = begin(
        "A user has policies that limit what its keys may do:",
        "quorate key create viewer --read-only",
    );
    let no_roles = begin(
        "Roles give tasks their rights:",
        "aws iam create-role --role-name web --assume-role-policy-document file://trust.json",
    );
    let body = html! {
        p.hint { "You are signed in as " (cx.request.principal) "." }
        (section("Access keys", keys, |rows| List::new(cx, "Access keys", KEYS).sorted("user").show(rows, no_keys)))
        (section("Users", users, |rows| List::new(cx, "Users", USERS).prefix("users.").sorted("user").show_read(rows, no_users)))
        (section("Roles", roles, |rows| List::new(cx, "Roles", ROLES).prefix("roles.").sorted("role").show_read(rows, no_roles)))
    };
    Ok(Page::new("access", "Access", body))
}
