//! PutAccountSetting, PutAccountSettingDefault, DeleteAccountSetting, ListAccountSettings.
//!
//! Only `containerInsights` has an effect: it is the default for new clusters. The other settings are only stored and returned,
//! so that Terraform can manage them.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::Order;
use quorate_core::{Command, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};

use super::render;

/// ECS's limit on the number of settings on a page.
const PAGE: usize = 10;
/// The setting that new clusters inherit by default.
pub(crate) const CONTAINER_INSIGHTS: &str = "containerInsights";

/// An account setting, with its default value and its other allowed values.
struct Setting {
    name: &'static str,
    otherwise: &'static str,
    others: &'static [&'static str],
}

const SETTINGS: &[Setting] = &[
    one("awsvpcTrunking", "disabled", &["enabled"]),
    one(CONTAINER_INSIGHTS, "disabled", &["enabled", "enhanced"]),
    one("containerInstanceLongArnFormat", "enabled", &["disabled"]),
    one("defaultLogDriverMode", "non-blocking", &["blocking"]),
    one("dualStackIPv6", "enabled", &["disabled"]),
    one("fargateEventWindows", "disabled", &["enabled"]),
    one("fargateFIPSMode", "disabled", &["enabled"]),
    one("fargateTaskRetirementWaitPeriod", "7", &["0", "14"]),
    one("guardDutyActivate", "off", &["on"]),
    one("serviceLongArnFormat", "enabled", &["disabled"]),
    one(
        "tagResourceAuthorization",
        "off",
        &["on", "disabled", "enabled"],
    ),
    one("taskLongArnFormat", "enabled", &["disabled"]),
];

const fn one(
    name: &'static str,
    otherwise: &'static str,
    others: &'static [&'static str],
) -> Setting {
    Setting {
        name,
        otherwise,
        others,
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SettingRequest {
    name: Option<String>,
    value: Option<String>,
    principal_arn: Option<String>,
    effective_settings: bool,
}

/// PutAccountSetting: sets a value for the caller or for the named principal. The root user's value is the account's default.
pub fn put(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: SettingRequest = input.read()?;
    let principal = principal(cx, asked.principal_arn.as_deref())?;
    change(&asked, principal)
}

/// Handles PutAccountSettingDefault.
pub fn put_default(_: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    change(&input.read()?, None)
}

/// Handles DeleteAccountSetting. The setting falls back to the account's default, and then to ECS's default.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: SettingRequest = input.read()?;
    let setting = known(asked.name.as_deref())?;
    let principal = principal(cx, asked.principal_arn.as_deref())?;
    Ok(Intent::Change(Command::PutSetting {
        principal,
        name: setting.name.to_owned(),
        value: None,
    }))
}

fn change(asked: &SettingRequest, principal: Option<String>) -> Result<Intent, Exception> {
    let setting = known(asked.name.as_deref())?;
    let value = asked.value.as_deref().unwrap_or_default();
    if setting.name.ends_with("LongArnFormat") && value == "disabled" {
        // Terraform matches on this ECS message to learn that there is nothing to reset.
        return Err(Exception::invalid_parameter(
            "You can no longer disable Long Arn settings",
        ));
    }
    // Terraform sets any setting to "disabled" when it destroys the resource.
    if value != setting.otherwise && value != "disabled" && !setting.others.contains(&value) {
        return Err(Exception::invalid_parameter(format!(
            "The value of account setting {} can be {} or {}.",
            setting.name,
            setting.otherwise,
            setting.others.join(" or ")
        )));
    }
    Ok(Intent::Change(Command::PutSetting {
        principal,
        name: setting.name.to_owned(),
        value: Some(value.to_owned()),
    }))
}

fn known(name: Option<&str>) -> Result<&'static Setting, Exception> {
    let name = name.unwrap_or_default();
    let found = SETTINGS.iter().find(|one| one.name == name);
    found.ok_or_else(|| {
        Exception::invalid_parameter(format!("There is no account setting {name:?}."))
    })
}

/// Whose setting is meant: the caller's, unless a principal of this account is named; `None` for the account's default.
fn principal(cx: &Context<'_>, named: Option<&str>) -> Result<Option<String>, Exception> {
    let arn = named.map_or_else(|| caller(cx), str::to_owned);
    let account = format!("arn:aws:iam::{}:", cx.arn_scope.account);
    match arn.strip_prefix(&account) {
        Some("root") => Ok(None),
        Some(one) if one.starts_with("user/") || one.starts_with("role/") => Ok(Some(arn)),
        _ => Err(Exception::invalid_parameter(format!(
            "Invalid principal: {arn:?} is not the ARN of a user, a role or the root user of this account."
        ))),
    }
}

/// The ARN under which the caller's settings are stored. For a session, it is the role's ARN without the path, which a session
/// does not carry.
fn caller(cx: &Context<'_>) -> String {
    let (arn, account) = (&cx.caller.arn, &cx.arn_scope.account);
    let session = arn.strip_prefix(&format!("arn:aws:sts::{account}:assumed-role/"));
    match session.and_then(|session| session.split_once('/')) {
        Some((role, _)) => format!("arn:aws:iam::{account}:role/{role}"),
        None => arn.clone(),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SettingJson {
    name: &'static str,
    value: String,
    principal_arn: String,
    r#type: &'static str,
}

fn shown(cx: &Context<'_>, name: &str, value: String, principal: Option<&str>) -> SettingJson {
    let root = || format!("arn:aws:iam::{}:root", cx.arn_scope.account);
    let found = SETTINGS.iter().find(|one| one.name == name);
    SettingJson {
        name: found.map_or("", |one| one.name),
        value,
        principal_arn: principal.map_or_else(root, str::to_owned),
        // GuardDuty manages this setting.
        r#type: match name {
            "guardDutyActivate" => "aws_managed",
            _ => "user",
        },
    }
}

#[derive(Serialize)]
struct Answer {
    setting: SettingJson,
}

/// Renders the response of PutAccountSetting, PutAccountSettingDefault and DeleteAccountSetting.
pub fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Setting {
        principal,
        name,
        value,
    } = &outcome.reply
    else {
        return Err(outcome.unexpected_reply());
    };
    let otherwise = || known(Some(name)).map(|one| one.otherwise.to_owned());
    let value = value.clone().map_or_else(otherwise, Ok)?;
    Ok(render::body(&Answer {
        setting: shown(cx, name, value, principal.as_deref()),
    }))
}

/// The value that holds for a principal: its own, or the account's default, or ECS's.
fn effective(cx: &Context<'_>, principal: Option<&str>, setting: &Setting) -> String {
    let own = cx.state.setting(principal, setting.name);
    let value = own.or_else(|| cx.state.setting(None, setting.name));
    value.unwrap_or(setting.otherwise).to_owned()
}

/// The `containerInsights` value for the caller's new clusters.
pub(crate) fn container_insights(cx: &Context<'_>) -> Result<Option<String>, Exception> {
    let setting = known(Some(CONTAINER_INSIGHTS))?;
    let value = effective(cx, Some(&caller(cx)), setting);
    Ok(Some(value).filter(|value| value != setting.otherwise))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    settings: Vec<SettingJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListAccountSettings: lists the settings that were set. With `effectiveSettings`, it lists all settings with their effective values.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let asked: SettingRequest = input.read()?;
    paging.check_at_most(PAGE)?;
    if asked.value.is_some() && asked.name.is_none() {
        return Err(Exception::invalid_parameter(
            "A value filter needs the name of its setting.",
        ));
    }
    if let Some(name) = asked.name.as_deref() {
        known(Some(name))?;
    }
    let principal = principal(cx, asked.principal_arn.as_deref())?;
    let principal = principal.as_deref();
    let value = |setting: &Setting| match asked.effective_settings {
        true => Some(effective(cx, principal, setting)),
        false => cx.state.setting(principal, setting.name).map(str::to_owned),
    };
    let wanted = SETTINGS.iter().filter_map(|setting| {
        let value = value(setting)?;
        let is_named = asked
            .name
            .as_deref()
            .is_none_or(|name| name == setting.name);
        let has_value = asked.value.as_deref().is_none_or(|one| one == value);
        (is_named && has_value).then(|| shown(cx, setting.name, value, principal))
    });
    let page = paging.page_of(PAGE, Order::Ascending, wanted, |one| one.name.to_owned())?;
    Ok(render::body(&Listed {
        settings: page.items,
        next_token: page.next_token,
    }))
}
