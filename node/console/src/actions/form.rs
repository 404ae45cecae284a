//! The form that all actions use. It checks permissions, and shows the fields, the equivalent CLI command, and any error beside
//! the user's input.

use maud::{Markup, html};
use quorate_operations::Call;

use super::Outcome;
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::widgets::{Tone, command, message, notice};
use crate::url::Url;

pub(super) struct Form {
    section: &'static str,
    title: String,
    /// The label of the button.
    verb: &'static str,
    /// Where Cancel leads.
    back: Url,
    /// Shown above the form.
    before: Markup,
    fields: Markup,
    command: String,
    /// Why the input cannot be submitted, found without a write.
    problem: Option<Markup>,
    is_destructive: bool,
}

impl Form {
    pub(super) fn new(section: &'static str, title: String, verb: &'static str, back: Url) -> Self {
        Self {
            section,
            title,
            verb,
            back,
            before: Markup::default(),
            fields: Markup::default(),
            command: String::new(),
            problem: None,
            is_destructive: false,
        }
    }

    pub(super) fn before(self, before: Markup) -> Self {
        Self { before, ..self }
    }

    pub(super) fn fields(self, fields: Markup) -> Self {
        Self { fields, ..self }
    }

    pub(super) fn command(self, command: String) -> Self {
        Self { command, ..self }
    }

    pub(super) fn problem(self, problem: Option<impl maud::Render>) -> Self {
        Self {
            problem: problem.map(|problem| problem.render()),
            ..self
        }
    }

    pub(super) fn destructive(self) -> Self {
        Self {
            is_destructive: true,
            ..self
        }
    }

    /// Runs a form that makes a single call, and then redirects to the `back` page.
    pub(super) async fn send(
        self,
        cx: &Context,
        call: impl Into<Call>,
        done: &str,
    ) -> Result<Outcome> {
        let call = call.into();
        let (next, needs) = (self.back.clone().with("done", done), [call.clone()]);
        self.run(cx, &needs, async {
            cx.execute(call).await.map(|_| Outcome::Redirect(next))
        })
        .await
    }

    /// Shows the form if the user may make the calls in `needs`. If the form was submitted, awaits `submit` instead, whose calls
    /// the API authorizes.
    pub(super) async fn run(
        self,
        cx: &Context,
        needs: &[Call],
        submit: impl Future<Output = Result<Outcome>>,
    ) -> Result<Outcome> {
        if cx.at.is_some() {
            return Err(ApiError::invalid(
                "The past cannot be changed. Choose “Back to now” to make changes.",
            ));
        }
        if cx.request.form.is_none() {
            for call in needs {
                cx.check(call.clone()).await?;
            }
        }
        if !is_submitted(cx) {
            return Ok(self.page(cx, 200).into());
        }
        if self.problem.is_some() {
            return Ok(self.page(cx, 400).into());
        }
        Ok(submit.await.unwrap_or_else(|error| {
            self.problem(Some(message(cx, &error.message)))
                .page(cx, error.status)
                .into()
        }))
    }

    fn page(self, cx: &Context, status: u16) -> Page {
        let body = html! { (self.before) form.card.action method="post" action=(cx.here()) data-preview {
            input type="hidden" name="csrf" value=(cx.request.csrf);
            (hidden_field("nonce", &nonce(cx)))
            div.fields { (self.fields) }
            div #problem role="alert" { @if let Some(problem) = &self.problem { (notice(Tone::Bad, problem)) } }
            div { p.hint { "Equivalent command" } div #command { (command(&self.command)) } }
            div.actions { button.(if self.is_destructive { "danger" } else { "primary" }) { (self.verb) } a.button href=(self.back) { "Cancel" } }
        } };
        let mut page = Page::new(self.section, self.title, body).without_updates();
        page.status = status;
        page
    }
}

/// Identifies one showing of a form, so that the server can recognize a form that is sent twice. It stays while the form shows errors.
pub(super) fn nonce(cx: &Context) -> String {
    match value(cx, "nonce", "") {
        "" => uuid::Uuid::new_v4().to_string(),
        sent => sent.to_owned(),
    }
}

/// Whether the user submitted the form. The page's script also posts previews while the user types, to update the command and the error.
pub(super) fn is_submitted(cx: &Context) -> bool {
    cx.request
        .form
        .as_ref()
        .is_some_and(|form| form.get("preview").is_empty())
}

/// What the user typed, or `default` in a form that was not posted yet.
pub(super) fn value<'a>(cx: &'a Context, name: &str, default: &'a str) -> &'a str {
    cx.request
        .form
        .as_ref()
        .map_or(default, |form| form.get(name).trim())
}

/// Parses a count. Invalid input gives 0 and an error message.
pub(super) fn count(text: &str) -> (u32, Option<&'static str>) {
    text.parse().map_or(
        (0, Some("The number must be a whole number, 0 or more.")),
        |count| (count, None),
    )
}

pub(super) fn text_field(
    label: &str,
    name: &str,
    value: &str,
    is_required: bool,
    hint: &str,
) -> Markup {
    html! { label {
        span { (label) }
        input name=(name) value=(value) required[is_required] spellcheck="false" autocomplete="off";
        @if !hint.is_empty() { span.hint { (hint) } }
    } }
}

pub(super) fn number_field(label: &str, value: &str, min: u32) -> Markup {
    html! { label { span { (label) } input type="number" name="count" value=(value) min=(min) required; } }
}

pub(super) fn select_field(
    label: &str,
    name: &str,
    value: &str,
    options: &[impl AsRef<str>],
) -> Markup {
    html! { label { span { (label) } select name=(name) required { @for option in options { option selected[option.as_ref() == value] { (option.as_ref()) } } } } }
}

/// A hidden field. It records what the form was shown for, so that the POST acts on the same resource even if the state has changed.
pub(super) fn hidden_field(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// A box that the user must tick. It is empty whenever the form is shown, because what it confirms may have changed.
pub(super) fn confirmation_field(label: &str) -> Markup {
    html! { label.confirmation { input type="checkbox" name="confirmed" value="yes" required; span { (label) } } }
}

/// Whether the user ticked the form's [`confirmation_field`].
pub(super) fn is_confirmed(cx: &Context) -> bool {
    value(cx, "confirmed", "") == "yes"
}
