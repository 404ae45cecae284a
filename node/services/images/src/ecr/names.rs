//! Names of repositories, tags and images, and which registry hosts mean this cluster.

use std::sync::LazyLock;

pub use quorate_core::image_use::is_host;
use quorate_core::image_use::split_image;
use quorate_core::{ArnScope, State};
use quorate_services_base::records::Record;
use regex::Regex;

use super::rows::{self, RegistrySettings, Repository};

/// The maximum number of aliases in the registry's settings.
pub const ALIASES_MAX: usize = 100;

/// Whether `name` is a valid repository name in ECR.
#[must_use]
pub fn is_repository_name(name: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^[a-z0-9]+((\.|_|__|-+|/)[a-z0-9]+)*$").expect("it is a valid pattern")
    });
    (2..=256).contains(&name.len()) && PATTERN.is_match(name)
}

/// Whether `tag` is a valid tag in the OCI distribution API.
#[must_use]
pub fn is_tag(tag: &str) -> bool {
    (1..=128).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// `*` in the pattern stands for any text.
pub(super) fn matches_wildcard(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = text
        .strip_prefix(first)
        .and_then(|text| text.strip_suffix(last));
    between
        .and_then(|text| {
            middle
                .split('*')
                .try_fold(text, |text, part| Some(text.split_once(part)?.1))
        })
        .is_some()
}

/// The registry's name in Amazon's form.
#[must_use]
pub fn amazon_host(arn_scope: &ArnScope) -> String {
    format!(
        "{}.dkr.ecr.{}.amazonaws.com",
        arn_scope.account, arn_scope.region
    )
}

/// Whether the host certainly means this registry: it is the configured host, or the address of a current or former node.
fn is_own_host(state: &State, settings: &RegistrySettings, host: &str) -> bool {
    settings.host.as_deref() == Some(host) || state.nodes().any(|node| node.api_address == host)
}

/// Whether task definitions can name this registry by `host`.
#[must_use]
pub fn is_known_host(state: &State, arn_scope: &ArnScope, host: &str) -> bool {
    let settings = rows::settings(state).data;
    settings.has_host(host, &arn_scope.account) || is_own_host(state, &settings, host)
}

/// An image that names its registry.
#[derive(Debug, PartialEq, Eq)]
pub struct ImageName<'a> {
    pub(super) host: &'a str,
    /// The repository's name, without the host.
    pub repository: &'a str,
    /// The digest, or else the tag.
    pub reference: &'a str,
}

impl<'a> ImageName<'a> {
    /// Parses an image name. Returns `None` if it names no registry.
    #[must_use]
    pub fn parse(image: &'a str) -> Option<Self> {
        split_image(image).map(|(host, repository, reference)| Self {
            host,
            repository,
            reference,
        })
    }

    /// Parses an image name, and returns `None` unless the image comes from this registry. An account id or an alias may also be
    /// a real external registry, which still serves the repositories that do not exist here.
    #[must_use]
    pub fn in_registry(state: &State, arn_scope: &ArnScope, image: &'a str) -> Option<Self> {
        let name = Self::parse(image).filter(|name| is_known_host(state, arn_scope, name.host))?;
        let is_only_here = name.host.starts_with("000000000000.")
            || is_own_host(state, &rows::settings(state).data, name.host);
        (is_only_here || Record::<Repository>::get(state, name.repository).is_some())
            .then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_any_text_and_parts_do_not_overlap() {
        for (pattern, text, expected) in [
            ("*", "a", true),
            ("a*a", "a", false),
            ("a*b*c", "abbc", true),
            ("*b*b*", "abc", false),
            ("v1", "v10", false),
        ] {
            assert_eq!(
                matches_wildcard(pattern, text),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn a_digest_wins_over_a_tag() {
        let parts =
            |image| ImageName::parse(image).map(|it| (it.host, it.repository, it.reference));
        assert_eq!(parts("n:1/a/b"), Some(("n:1", "a/b", "latest")));
        assert_eq!(parts("n.x/a:v@sha256:0"), Some(("n.x", "a", "sha256:0")));
        assert_eq!(parts("team/a:v"), None);
    }
}
