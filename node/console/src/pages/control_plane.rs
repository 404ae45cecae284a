//! The control plane: nodes, backups, certificates and join tokens. The nodes are shown also without a quorum.

use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::health;
use crate::actions::join;
use crate::api::{Result, call, quorate};
use crate::context::Context;
use crate::ui::format::{mebibytes, number};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{Tone, badge, begin, card, facts, notice, primary_button, section};

const NODES: &[Column] = &[
    ("Node", "/nodeId", Kind::Number),
    ("Role", "/role", Kind::Status),
    ("Address", "/apiAddress", Kind::Code),
    ("Term", "/term", Kind::Number),
    ("Applied", "/appliedIndex", Kind::Number),
    ("Lag", "/lag", Kind::Number),
    ("Version", "/version", Kind::Text),
    ("Disk", "/disk", Kind::Text),
    ("Started", "/startedAt", Kind::Time),
];
const BACKUPS: &[Column] = &[
    ("Node", "/nodeId", Kind::Number),
    ("Directory", "/backup/directory", Kind::Code),
    ("Current as of", "/backup/checkedAt", Kind::Time),
    ("Error", "/backup/error", Kind::Prose),
];
const CERTIFICATES: &[Column] = &[
    ("Domain", "/DomainName", Kind::Code),
    ("Status", "/Status", Kind::Status),
    ("Type", "/Type", Kind::Text),
    ("Expires", "/NotAfter", Kind::Time),
];
const TOKENS: &[Column] = &[
    ("Token", "/tokenId", Kind::Code),
    ("Status", "/status", Kind::Status),
    ("Role", "/role", Kind::Text),
    ("Cluster", "/cluster", Kind::Text),
    ("Used", "/used", Kind::Number),
    ("Limit", "/uses", Kind::Number),
    ("Expires", "/expiresAt", Kind::Time),
];

pub(super) async fn nodes(cx: &Context) -> Result<Value> {
    cx.send_if_allowed(quorate("ListNodes", json!({"withoutDigest": true})))
        .await
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (nodes, upgrade, security, certificates, tokens) = futures::join!(
        nodes(cx),
        cx.send_if_allowed(quorate("DescribeUpgrade", json!({}))),
        cx.read_if_allowed(quorate("DescribeSecurity", json!({}))),
        cx.read_all(
            call("acm", "ListCertificates", json!({})),
            "/CertificateSummaryList"
        ),
        cx.read_all(quorate("ListJoinTokens", json!({})), "/tokens"),
    );
    let (nodes, upgrade) = (nodes?, upgrade.unwrap_or_default());
    let (health, all) = (health::control_plane(&nodes), list(&nodes, "/nodes"));
    let join = primary_button(
        cx.may(&join::token_call(cx, "agent", 1)).await,
        cx.url(&["join"]),
        "Add a machine",
    );
    let with_backups = all
        .iter()
        .filter(|node| !node["backup"].is_null())
        .cloned()
        .collect();
    let no_backups = begin(
        "No node saves backups by itself. Set backup-dir on each, or save one now:",
        "quorate backup save cluster.backup",
    );
    let no_certificates = begin(
        "HTTPS listeners need a certificate:",
        "aws acm request-certificate --domain-name example.com",
    );
    let body = html! {
        @if health.needs_attention() { (notice(Tone::of(&health.status), &health.detail)) }
        @if upgrade["isUnderWay"] == true { (notice(Tone::Busy, "An upgrade is under way. quorate upgrade plan shows the next restart.")) }
        @if cx.at.is_some() { p.hint { "Nodes and backups are not part of the history, and are shown as they are now." } }
        (List::new(cx, "Nodes", NODES).sorted("node").show(all.iter().map(node_row).collect(), ""))
        (List::new(cx, "Backups", BACKUPS).prefix("backups.").show(with_backups, no_backups))
        (section("Security", security, |security| card("Security", "", security_facts(&security, &upgrade))))
        (section("Certificates", certificates, |rows| List::new(cx, "Certificates", CERTIFICATES).prefix("certificates.").sorted("expires").show_read(rows, no_certificates)))
        (section("Join tokens", tokens, |rows| List::new(cx, "Join tokens", TOKENS).prefix("tokens.").sorted("-expires").show(rows, begin("A machine joins with a token:", "quorate token create"))))
    };
    let mut page = Page::new("control-plane", "Control plane", body)
        .badge(badge(&health.status))
        .actions(join);
    // Roles and lag are not in the replicated state.
    page.period_s = Some(1);
    Ok(page)
}

fn node_row(node: &Value) -> Value {
    let mut row = node.clone();
    if node["reachable"] == true {
        row["disk"] = mebibytes(number(node, "/diskBytes") / 1_048_576.0).into();
    } else {
        row["role"] = "Unreachable".into();
    }
    row
}

fn security_facts(security: &Value, upgrade: &Value) -> Markup {
    let access = if security["isClosed"] == true {
        "Only TLS, and only agents with a token"
    } else {
        "Plain HTTP and agents without a token are accepted. quorate secure ends that."
    };
    let rotation = if security["certificateAuthority"]["isRotating"] == true {
        "Under way"
    } else {
        ""
    };
    facts(&[
        ("Access", &access),
        (
            "CA fingerprint",
            &html! { code { (text(security, "/certificateAuthority/fingerprint")) } },
        ),
        ("CA rotation", &rotation),
        ("State version", &text(upgrade, "/stateVersion")),
    ])
}
