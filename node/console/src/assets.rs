//! The style sheets, the scripts and the icon, embedded in the binary.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

use crate::ROOT;

/// A static file.
pub struct Asset {
    /// Its media type.
    pub content_type: &'static str,
    /// Its content.
    pub text: &'static str,
    /// Whether the hash in the requested path matches this release's assets. Only then may the browser cache the file.
    pub is_current: bool,
}

const FILES: [(&str, &str, &str); 6] = [
    // xterm.js 6.0.0 and its fit add-on 0.11.0, as published but without the links to their source maps.
    (
        "xterm.js",
        "text/javascript; charset=utf-8",
        concat!(
            "/*\n",
            include_str!("../assets/xterm/LICENSE"),
            "*/",
            include_str!("../assets/xterm/xterm.js"),
            include_str!("../assets/xterm/addon-fit.js")
        ),
    ),
    (
        "xterm.css",
        "text/css; charset=utf-8",
        include_str!("../assets/xterm/xterm.css"),
    ),
    (
        "shell.js",
        "text/javascript; charset=utf-8",
        include_str!("../assets/shell.js"),
    ),
    (
        "console.css",
        "text/css; charset=utf-8",
        include_str!("../assets/console.css"),
    ),
    (
        "console.js",
        "text/javascript; charset=utf-8",
        include_str!("../assets/console.js"),
    ),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
];

static HASH: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("{:x}", hasher.finish())
});

/// The file at a path after [`ROOT`].
#[must_use]
pub fn asset(path: &str) -> Option<Asset> {
    let (hash, name) = path.strip_prefix("assets/")?.split_once('/')?;
    let (_, content_type, text) = FILES.into_iter().find(|file| file.0 == name)?;
    Some(Asset {
        content_type,
        text,
        is_current: hash == *HASH,
    })
}

pub(crate) fn url(name: &str) -> String {
    format!("{ROOT}assets/{}/{name}", *HASH)
}
