//! The web console: routes, pages and actions, rendered on the server from API calls.
//!
//! ```text
//! server: origin, cookie, CSRF -> Request -> routes -> pages/ or actions/ -> Api, as the signed-in principal
//! ```
//!
//! The console has no access to the state, so it cannot show or do more than the API allows.
//!
//! A *page* only reads. An *action* is a form that changes something. Start reading at [`respond`] in `routes.rs`, and then at a
//! short page such as `pages/services.rs`. `ui/` has the shared layout and widgets.

mod actions;
mod api;
mod assets;
mod context;
mod pages;
mod routes;
#[cfg(test)]
mod tests;
mod ui;
mod url;

pub use self::api::{Api, ApiCall, ApiError};
pub use self::assets::{Asset, asset};
pub use self::routes::respond;
pub use self::ui::sign_in::{confirm_login_page, refusal_page, sign_in_page, sign_in_page_with};
pub use self::url::{Params, ROOT};

/// A request of a signed-in user.
pub struct Request {
    /// The path after [`ROOT`], still percent-encoded.
    pub path: String,
    /// The URL's query.
    pub query: Params,
    /// The fields of a POST whose CSRF token was checked.
    pub form: Option<Params>,
    /// The user's ARN.
    pub principal: String,
    /// The CSRF token for forms.
    pub csrf: String,
    /// Seconds since 1970.
    pub now_s: f64,
    /// A value that changes whenever a page may have changed. The browser sends it back when it polls for an update.
    pub version: String,
    /// Whether this is a live update of an open page, which keeps its log lines.
    pub is_refresh: bool,
    /// The origins of all nodes. The page links to them if this node stops responding.
    pub nodes: Vec<String>,
    /// Calls operations as the user.
    pub api: Api,
}

/// The response to a [`Request`].
pub enum Reply {
    /// An HTTP status and HTML.
    Html(u16, String),
    /// HTML with a terminal.
    Terminal(String),
    /// A text file to download.
    Download(String),
    /// A redirect to a path and query on this node.
    Redirect(String),
}
