//! The names of volumes and repositories, which the CLI and the nodes must derive in the same way.

use sha2::{Digest as _, Sha256};

/// The start of the names of the repositories that hold uploaded files instead of images.
pub const UPLOADS_PREFIX: &str = "compose-files/";

/// Derives a unique name from `text`: its first words and a hash. Volume names use the result, so this function must never change.
pub fn unique(text: &str) -> String {
    let words = Vec::from_iter(
        text.split(|one: char| !one.is_ascii_alphanumeric())
            .filter(|it| !it.is_empty())
            .take(8)
            .map(|it| format!("{it:.16}-").to_lowercase()),
    );
    words.concat() + &hex::encode(&Sha256::digest(text)[..3])
}

/// Converts a name into a valid component of a repository name.
pub fn repository_part(name: &str) -> String {
    if name.split(['-', '_']).all(|word| {
        !word.is_empty()
            && word
                .bytes()
                .all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
    }) {
        name.to_owned()
    } else {
        unique(name)
    }
}
