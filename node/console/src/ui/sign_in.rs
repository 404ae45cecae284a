//! The pages of a visitor who is not signed in.

use maud::{Markup, html};

use super::layout::{brand, document};
use super::widgets::{Tone, command, notice};
use crate::ROOT;

/// The form. `problem` says why an attempt failed, and `next` is the page to return to.
#[must_use]
pub fn sign_in_page(problem: Option<&str>, key_id: &str, next: &str) -> String {
    panel(
        "Sign in",
        html! {
            @if let Some(problem) = problem { div role="alert" { (notice(Tone::Bad, problem)) } }
            form.fields method="post" action={ (ROOT) "sign-in" } {
                input type="hidden" name="next" value=(next);
                label { span { "Access key ID" } input name="key" value=(key_id) autocomplete="username" spellcheck="false" required autofocus; }
                label { span { "Secret access key" } input name="secret" type="password" autocomplete="current-password" required; }
                button.primary { "Sign in" }
            }
            p.hint { "Or print a one-time link:" }
            (command("quorate console"))
        },
    )
}

/// Says why a request was not accepted.
#[must_use]
pub fn refusal_page(message: &str) -> String {
    panel(
        "Request refused",
        html! { (notice(Tone::Bad, message)) p { a href=(ROOT) { "Go to the console" } } },
    )
}

fn panel(title: &str, content: Markup) -> String {
    document(
        title,
        html! { main.panel { (brand()) h1 { (title) } (content) } },
    )
}
