//! The control plane: nodes, backups, certificates and join tokens. The nodes are shown also without a quorum.

use futures::TryFutureExt;
use maud::{Markup, html};
use quorate_operations::{acm, admin};

use super::health;
use crate::actions::join;
use crate::api::Result;
use crate::context::Context;
use crate::ui::format::mebibytes;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, badge, card, empty_state, facts, notice, primary_button, section};

pub(super) async fn nodes(cx: &Context) -> Result<admin::NodeList> {
    cx.send_if_allowed(admin::ListNodes {
        without_digest: true,
    })
    .await
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (nodes, upgrade, security, certificates, tokens) = futures::join!(
        nodes(cx),
        cx.send_if_allowed(admin::DescribeUpgrade),
        cx.read_if_allowed(admin::DescribeSecurity),
        cx.read_all(acm::ListCertificates::default()),
        cx.read_if_allowed(admin::ListJoinTokens)
            .map_ok(|page: admin::JoinTokenList| page.tokens),
    );
    let (nodes, upgrade) = (nodes?, upgrade.ok());
    let (health, all) = (health::control_plane(&nodes), &nodes.nodes);
    let join = primary_button(
        cx.may(&join::token_call(cx, "agent", 1)).await,
        cx.url(&["join"]),
        "Add a machine",
    );
    let backups: Vec<_> = all
        .iter()
        .filter_map(|node| Some((node.node_id, node.backup.as_ref()?)))
        .collect();
    let backups = Columns::of(&backups)
        .with("Node", Kind::Number, |(node, _)| node)
        .with("Directory", Kind::Code, |(_, it)| &it.directory)
        .with("Current as of", Kind::Time, |(_, it)| it.checked_at)
        .with("Error", Kind::Prose, |(_, it)| &it.error);
    let no_backups = empty_state(
        "No node saves scheduled backups. Set backup-dir on each node, or save a backup now:",
        "quorate backup save cluster.backup",
    );
    let no_certificates = empty_state(
        "HTTPS listeners need a certificate:",
        "aws acm request-certificate --domain-name example.com",
    );
    let body = html! {
        @if health.needs_attention() { (notice(Tone::of(&health.status), &health.detail)) }
        @if upgrade.as_ref().is_some_and(|it| it.is_under_way) { (notice(Tone::Busy, "An upgrade is under way. Run “quorate upgrade plan” to see which node to restart next.")) }
        @if cx.at.is_some() { p.hint { "Nodes and backups are not part of the history, and are shown as they are now." } }
        (List::new(cx, "Nodes", node_columns(all)).sorted("node").show(""))
        (List::new(cx, "Backups", backups).prefix("backups.").show(no_backups))
        (section("Security", security, |security| card("Security", "", security_facts(&security, upgrade.as_ref()))))
        (section("Certificates", certificates, |rows| List::new(cx, "Certificates", certificate_columns(&rows)).prefix("certificates.").sorted("expires").show_read(no_certificates)))
        (section("Join tokens", tokens, |rows| List::new(cx, "Join tokens", token_columns(&rows)).prefix("tokens.").sorted("-expires").show(empty_state("A machine joins with a token:", "quorate token create"))))
    };
    let mut page = Page::new("control-plane", "Control plane", body)
        .badge(badge(&health.status))
        .actions(join);
    // Roles and lag are not in the replicated state.
    page.period_s = Some(1);
    Ok(page)
}

fn node_columns(items: &[admin::Node]) -> Columns<'_, admin::Node> {
    Columns::of(items)
        .with("Node", Kind::Number, |it| it.node_id)
        .with("Role", Kind::Status, |it| {
            it.role.as_deref().unwrap_or("Unreachable")
        })
        .with("Address", Kind::Code, |it| &it.api_address)
        .with("Term", Kind::Number, |it| it.term)
        .with("Applied", Kind::Number, |it| it.applied_index)
        .with("Lag", Kind::Number, |it| it.lag)
        .with("Version", Kind::Text, |it| &it.version)
        .with("Disk", Kind::Text, |it| {
            it.disk_bytes
                .map(|bytes| mebibytes(bytes as f64 / 1_048_576.0))
        })
        .with("Started", Kind::Time, |it| it.started_at)
}

fn certificate_columns(items: &[acm::CertificateSummary]) -> Columns<'_, acm::CertificateSummary> {
    Columns::of(items)
        .with("Domain", Kind::Code, |it| &it.domain_name)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Type", Kind::Text, |it| &it.r#type)
        .with("Expires", Kind::Time, |it| it.not_after)
}

fn token_columns(items: &[admin::JoinToken]) -> Columns<'_, admin::JoinToken> {
    Columns::of(items)
        .with("Token", Kind::Code, |it| &it.token_id)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Role", Kind::Text, |it| &it.role)
        .with("Cluster", Kind::Text, |it| &it.cluster)
        .with("Used", Kind::Number, |it| it.used)
        .with("Limit", Kind::Number, |it| it.uses)
        .with("Expires", Kind::Time, |it| it.expires_at)
}

fn security_facts(security: &admin::Security, upgrade: Option<&admin::UpgradePlan>) -> Markup {
    let access = if security.is_closed {
        "Only TLS, and only agents with a token"
    } else {
        "Plain HTTP and agents without a token are accepted. Run “quorate secure” to refuse both."
    };
    let rotation = if security.certificate_authority.is_rotating {
        "Under way"
    } else {
        ""
    };
    facts(&[
        ("Access", &access),
        (
            "CA fingerprint",
            &html! { code { (security.certificate_authority.fingerprint) } },
        ),
        ("CA rotation", &rotation),
        (
            "State version",
            &upgrade
                .map(|it| it.state_version.to_string())
                .unwrap_or_default(),
        ),
    ])
}
