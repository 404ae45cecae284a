//! Builds an image with the local Docker engine. The image's registry tag is a hash of its sources, so no machine rebuilds
//! unchanged sources.

use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

use globset::{GlobBuilder, GlobMatcher};
use quorate_client::Client;
use quorate_compose::Build;
use sha2::{Digest as _, Sha256};
use walkdir::WalkDir;

use crate::commands::workloads::owner::Intended;
use crate::failure::{Exit, Failure};

/// The patterns of a `.dockerignore`, each with whether it excludes.
struct Ignored(Vec<(GlobMatcher, bool)>);

impl Ignored {
    /// Parses a `.dockerignore`. If a pattern is invalid, nothing is ignored, which at worst causes an unnecessary build.
    fn parse(text: &str) -> Self {
        let lines = text
            .trim_start_matches('\u{feff}')
            .lines()
            .filter(|it| !it.starts_with('#'))
            .map(str::trim)
            .filter(|it| !it.is_empty());
        let patterns = lines.map(|line| {
            let path = PathBuf::from_iter(
                Path::new(line.trim_start_matches('!').trim())
                    .components()
                    .filter(|it| !matches!(it, Component::RootDir | Component::CurDir)),
            );
            let pattern = path
                .to_str()?
                .replace("**.", "**/*.")
                .replace('{', "[{]")
                .replace('}', "[}]");
            Some((
                GlobBuilder::new(&pattern)
                    .literal_separator(true)
                    .build()
                    .ok()?
                    .compile_matcher(),
                !line.starts_with('!'),
            ))
        });
        Self(patterns.collect::<Option<_>>().unwrap_or_default())
    }

    fn has(&self, name: &Path) -> bool {
        self.0
            .iter()
            .rfind(|(pattern, _)| {
                name.ancestors()
                    .any(|it| it != Path::new("") && pattern.is_match(it))
            })
            .is_some_and(|it| it.1)
    }
}

/// Hashes the build's flags, Dockerfile and context into a tag. Returns `None` if the context is a URL.
fn tag(build: &Build) -> Option<String> {
    let (mut hasher, dockerfile) = (Sha256::new(), build.context.join(&build.dockerfile));
    let read = |path: &Path| quorate_compose::text_file::text(path).ok();
    hasher.update(format!(
        "{:?} {}",
        build.flags,
        build
            .inline_dockerfile
            .clone()
            .or_else(|| read(&dockerfile))?
    ));
    for root in [&build.context].into_iter().chain(&build.other_contexts) {
        let own = read(&dockerfile.with_added_extension("dockerignore"))
            .filter(|_| *root == build.context);
        let (ignored, root) = (
            Ignored::parse(
                &own.or_else(|| read(&root.join(".dockerignore")))
                    .unwrap_or_default(),
            ),
            root.canonicalize().ok()?,
        );
        let mut entries = WalkDir::new(&root)
            .min_depth(1)
            .sort_by_file_name()
            .into_iter();
        while let Some(found) = entries.next() {
            // Unreadable files are skipped, because Docker fails on them only if the Dockerfile needs them.
            let Ok((metadata, path)) = quorate_compose::walked(found) else {
                continue;
            };
            let name = path.strip_prefix(&root).ok()?;
            if !ignored.has(name) {
                let _ = super::files::hash_entry(&mut hasher, name, &path, &metadata);
            } else if metadata.is_dir() && ignored.0.iter().all(|it| it.1) {
                entries.skip_current_dir();
            }
        }
    }
    Some(hex::encode(&hasher.finalize()[..16]))
}

/// The image of these sources, if the registry has it.
pub(crate) async fn existing(client: &Client, build: &Build) -> Result<Option<String>, Failure> {
    let Some(tag) = tag(build) else {
        return Ok(None);
    };
    let uri = super::uri(client, &build.repository).await?;
    Ok(super::find(client, &build.repository, &tag)
        .await?
        .map(|digest| format!("{uri}@{digest}")))
}

/// Builds the image as `local_name`, pushes it, and returns the reference to use in a task definition.
pub(crate) async fn run(
    client: &Client,
    build: &Build,
    local_name: &str,
    intended: Intended<'_>,
) -> Result<String, Failure> {
    let (before, folder) = (tag(build), tempfile::tempdir()?);
    let (id_file, mut dockerfile) = (folder.path().join("id"), build.dockerfile.clone());
    if let Some(text) = &build.inline_dockerfile {
        dockerfile = folder.path().join("Dockerfile");
        std::fs::write(&dockerfile, text)?;
    } else if build.context.is_dir() {
        dockerfile = build.context.join(dockerfile);
    }
    let status = Command::new("docker")
        .arg("build")
        .args(&build.flags)
        .arg(format!("--tag={}", local_name.to_lowercase()))
        .arg("--iidfile")
        .arg(&id_file)
        .arg("--file")
        .arg(dockerfile)
        .arg("--")
        .arg(&build.context)
        .envs(build.variables.clone())
        .stdin(Stdio::null())
        .stdout(std::io::stderr())
        .status();
    if !status
        .map_err(|error| {
            Failure::new(Exit::Failed, "cannot run docker build")
                .because(error)
                .next("install Docker on this machine")
        })?
        .success()
    {
        return Err(Failure::new(
            Exit::Failed,
            format!("the build of {local_name} failed, and nothing was deployed"),
        ));
    }
    // If the sources changed during the build, the hash may not match the image, so it is not used as the tag.
    let tag = before
        .filter(|it| tag(build).as_ref() == Some(it))
        .unwrap_or_else(|| "latest".to_owned());
    let pushed = Box::pin(super::push::push(
        client,
        std::fs::read_to_string(id_file)?.trim(),
        &build.repository,
        &tag,
        intended,
    ))
    .await?;
    Ok(format!(
        "{}@{}",
        super::uri(client, &build.repository).await?,
        pushed.digest
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_start_at_the_root_and_the_last_that_matches_decides() {
        let ignored =
            Ignored::parse("# a\n*.md\n! README.md\n/build/\n./tmp\n**/cache\n!build/kept\n{a,b}");
        for name in ["a.md", "build/x/y", "tmp", "x/y/cache/z"] {
            assert!(ignored.has(Path::new(name)), "{name}");
        }
        for name in ["README.md", "notes/a.md", "x/build", "build/kept/z", "a"] {
            assert!(!ignored.has(Path::new(name)), "{name}");
        }
    }
}
