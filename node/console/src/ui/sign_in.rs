//! The pages of a visitor who is not signed in.

use maud::{Markup, html};

use super::layout::{brand, document};
use super::widgets::{Tone, command, notice};
use crate::url::{Params, ROOT, Url};

/// The form. `problem` says why an attempt failed, and `next` is the page to return to.
#[must_use]
pub fn sign_in_page(problem: Option<&str>, key_id: &str, next: &str) -> String {
    sign_in_page_with(&[], problem, key_id, next)
}

/// The sign-in form, with a link for each OpenID Connect provider.
#[must_use]
pub fn sign_in_page_with(
    providers: &[String],
    problem: Option<&str>,
    key_id: &str,
    next: &str,
) -> String {
    let start = |provider: &String| {
        Url::new(&["oidc", "start"], Params::default())
            .with("provider", provider)
            .with("next", next)
            .to_string()
    };
    panel(
        "Sign in",
        html! {
            @if let Some(problem) = problem { div role="alert" { (notice(Tone::Bad, problem)) } }
            @for provider in providers { p { a.button href=(start(provider)) { "Sign in with " (provider) } } }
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

/// Asks before `quorate login` gets credentials through `link`.
#[must_use]
pub fn confirm_login_page(principal: &str, link: &str) -> String {
    panel(
        "Sign in on the command line",
        html! {
            p { "A program will act as " code { (principal) } "." }
            p { "Continue only if you have just run " code { "quorate login" } " yourself, and give the next address to no one else." }
            p { a.button.primary href=(link) { "Continue" } }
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
