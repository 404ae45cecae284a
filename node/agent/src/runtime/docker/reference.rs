//! The parts of an image reference, split where Docker splits them.

/// The default registry.
pub(super) const DOCKER_HUB: &str = "docker.io";

/// Splits a reference into its name and its digest or tag. The tag defaults to `latest`, or the engine would pull all tags.
pub(super) fn split(image: &str) -> (&str, &str) {
    let (named, digest) = image
        .split_once('@')
        .map_or((image, None), |(named, digest)| (named, Some(digest)));
    let tagged = named.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let (name, tag) = tagged.unwrap_or((named, "latest"));
    (name, digest.unwrap_or(tag))
}

/// Replaces the tag or digest of `image` with `digest`.
pub(crate) fn with_digest(image: &str, digest: &str) -> String {
    format!("{}@{digest}", split(image).0)
}

/// The registry's host and port, if the reference names one.
pub(super) fn registry(image: &str) -> Option<&str> {
    let (first, _) = image.split_once('/')?;
    (first.contains(['.', ':']) || first == "localhost").then_some(first)
}

/// The name as the engine shows it: without Docker Hub's host and `library/`.
pub(super) fn familiar_name(image: &str) -> &str {
    let name = split(image).0;
    let on_hub = name
        .strip_prefix("docker.io/")
        .or_else(|| name.strip_prefix("index.docker.io/"));
    let name = on_hub.unwrap_or(name);
    name.strip_prefix("library/").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_split_where_docker_splits_them() {
        assert_eq!(split("busybox"), ("busybox", "latest"));
        assert_eq!(split("host:5000/a/b"), ("host:5000/a/b", "latest"));
        assert_eq!(split("host:5000/a/b:v1"), ("host:5000/a/b", "v1"));
        assert_eq!(split("a/b@sha256:00"), ("a/b", "sha256:00"));
        assert_eq!(
            with_digest("host:5000/a:v1@sha256:00", "sha256:11"),
            "host:5000/a@sha256:11"
        );
        assert_eq!(
            ["a/b", "a.b/c", "localhost/c", "a:1"].map(registry),
            [None, Some("a.b"), Some("localhost"), None]
        );
        assert_eq!(familiar_name("docker.io/library/nginx:1"), "nginx");
    }
}
