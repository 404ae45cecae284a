//! `quorate cp`: copies files to or from a container, as a tar archive through an exec session.

use std::fs::{self, File};
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Component, Path, PathBuf};

use clap::Args;
use quorate_client::Client;
use tar::EntryType;

use super::{Result, Scope, invalid};
use crate::commands::ClientArgs;
use crate::commands::inspect::exec;
use crate::commands::inspect::logs::warn;
use crate::failure::{Exit, Failure};
use crate::target::TargetArgs;

const PIECE_BYTES: usize = 32 << 10;

#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// The file or directory to copy. To copy only a directory's content, end its path with `/.`
    #[arg(value_name = "[SERVICE:]SOURCE")]
    source: String,
    /// The name of the copy, or an existing directory to put the copy in
    #[arg(value_name = "[SERVICE:]DESTINATION")]
    destination: String,
    #[command(flatten)]
    scope: Scope,
}

/// Splits `SERVICE:PATH`. As in Docker, the path starts at the container's root.
fn remote(text: &str) -> Option<(&str, String)> {
    let (service, path) = text
        .split_once(':')
        .filter(|it| !it.0.contains('/') && !it.0.is_empty() && !it.1.is_empty())?;
    Some((service, format!("/{}", path.trim_start_matches('/'))))
}

/// Splits a path into its directory and its last name. The name is `.` if the path stands for a directory's content.
fn split(path: &str) -> (&str, &str) {
    let trimmed = path.trim_end_matches('/');
    match trimmed.split_at(trimmed.rfind('/').map_or(0, |it| it + 1)) {
        (_, "" | "." | "..") => (path, "."),
        parts => parts,
    }
}

pub(super) async fn run(args: &CopyArgs, client_args: &ClientArgs) -> Result<()> {
    let (service, path, is_download) = match (remote(&args.source), remote(&args.destination)) {
        _ if args.source == "-" || args.destination == "-" => {
            return Err(
                invalid("cp does not use the standard streams").next("run tar with `quorate exec`")
            );
        }
        (Some((service, path)), None) => (service, path, true),
        (None, Some((service, path))) => (service, path, false),
        _ => return Err(invalid("exactly one of the paths must be SERVICE:PATH")),
    };
    let client = client_args.access.client()?;
    let mut target = args.scope.target(&client, service).await?;
    if is_download {
        target.target = target.running_task(&client).await?.task_arn;
        return download(&client, &target, &path, &args.destination).await;
    }
    for task in target.running_tasks(&client).await? {
        target.target = task.task_arn;
        upload(&client, &target, &args.source, &path).await?;
    }
    Ok(())
}

/// Runs a command in the container, and fails unless the command succeeds.
async fn execute(
    client: &Client,
    target: &TargetArgs,
    words: &[&str],
    mut from: impl Read,
    to: impl io::Write,
) -> Result<()> {
    let (mut input, output) = exec::open(client, target, words, None, None).await?;
    let send = async {
        let mut piece = vec![0; PIECE_BYTES];
        // A write fails if the command has ended, and the output then has its exit code.
        while let length @ 1.. = from.read(&mut piece)?
            && input.write(&piece[..length]).await.is_ok()
        {}
        let _ = input.end().await;
        std::future::pending().await
    };
    let code = tokio::select! {
        code = exec::copy_output(output, to) => code,
        failed = send => failed,
    };
    match code.map_err(exec::failed)? {
        0 => Ok(()),
        code => Err(Failure::new(
            Exit::Failed,
            format!(
                "the copy failed: {} exited with code {code} in the container",
                words[0]
            ),
        )),
    }
}

async fn upload(
    client: &Client,
    target: &TargetArgs,
    source: &str,
    destination: &str,
) -> Result<()> {
    let mut answer = Vec::new();
    let test = [
        "sh",
        "-c",
        "if [ -d \"$0\" ]; then echo yes; fi",
        destination,
    ];
    execute(client, target, &test, io::empty(), &mut answer).await?;
    let is_inside = !answer.is_empty() || destination.ends_with('/') && !Path::new(source).is_dir();
    let (directory, name) = if is_inside {
        (destination, split(source).1)
    } else {
        split(destination)
    };
    let archive = pack(source, name).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot read {source}")).because(error)
    })?;
    execute(
        client,
        target,
        &["tar", "-xof", "-", "-C", directory],
        archive,
        io::sink(),
    )
    .await
}

fn pack(source: &str, name: &str) -> io::Result<File> {
    let mut archive = tar::Builder::new(tempfile::tempfile()?);
    archive.follow_symlinks(false);
    archive.sparse(false);
    let root = fs::canonicalize(source)?;
    for found in walkdir::WalkDir::new(&root).min_depth((name == ".").into()) {
        let (_, path) = quorate_compose::walked(found)?;
        let below = path.strip_prefix(&root).map_err(io::Error::other)?;
        archive.append_path_with_name(
            &path,
            PathBuf::from_iter(Path::new(name).iter().chain(below)),
        )?;
    }
    let mut file = archive.into_inner()?;
    file.rewind()?;
    Ok(file)
}

async fn download(
    client: &Client,
    target: &TargetArgs,
    source: &str,
    destination: &str,
) -> Result<()> {
    let (directory, name) = split(source);
    let mut archive = tempfile::tempfile()?;
    let words = ["tar", "-cf", "-", "-C", directory, &format!("./{name}")];
    execute(client, target, &words, io::empty(), &archive).await?;
    archive.rewind()?;
    let root = match fs::canonicalize(destination) {
        Ok(found) if found.is_dir() => found.join(name),
        Ok(found) => found,
        Err(_) => destination.into(),
    };
    unpack(archive, name, &root).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write {destination}")).because(error)
    })
}

/// The local path of an archive's entry. The container chooses the entries, so no entry may leave `root`, even through a link.
fn local_path(entry: &Path, name: &str, root: &Path) -> io::Result<PathBuf> {
    let outside = || io::Error::other(format!("{} is outside the copied path", entry.display()));
    let mut parts = entry.components().filter(|it| *it != Component::CurDir);
    if name != "." && parts.next() != Some(Component::Normal(name.as_ref())) {
        return Err(outside());
    }
    parts.try_fold(root.to_owned(), |above, part| match part {
        Component::Normal(part) if !above.components().as_path().is_symlink() => {
            Ok(above.join(part))
        }
        _ => Err(outside()),
    })
}

/// Unpacks the entry `name` and its children as `root`, without owners or set-user-ID bits.
fn unpack(archive: impl Read, name: &str, root: &Path) -> io::Result<()> {
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = local_path(&entry.path()?, name, root)?;
        match entry.header().entry_type() {
            // Old archives mark a directory only by the slash at its end.
            kind if kind.is_dir() || entry.path_bytes().ends_with(b"/") => {
                if !path.is_dir() {
                    fs::DirBuilder::new()
                        .mode(entry.header().mode()? & 0o777 | 0o700)
                        .create(path)?;
                }
            }
            _ if path
                .symlink_metadata()
                .is_ok_and(|it| !it.is_file() && !it.is_symlink()) =>
            {
                return Err(io::Error::other(format!(
                    "{} exists and is not a file",
                    path.display()
                )));
            }
            EntryType::Regular | EntryType::Symlink => drop(entry.unpack(path)?),
            EntryType::Link => {
                let original = local_path(&entry.link_name()?.unwrap_or_default(), name, root)?;
                let _ = fs::remove_file(&path);
                fs::hard_link(original, path)?;
            }
            _ => warn(&format!("skipped the special file {}", path.display())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_stays_inside_its_destination() {
        let folder = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|it| folder.path().join(it));
        fs::create_dir(&from).unwrap();
        fs::write(from.join("file"), "text").unwrap();
        std::os::unix::fs::symlink(folder.path(), from.join("link")).unwrap();
        unpack(pack(from.to_str().unwrap(), "a").unwrap(), "a", &to).unwrap();
        assert_eq!(fs::read_to_string(to.join("file")).unwrap(), "text");
        for entry in ["a/link/x", "a/../x", "/a/x", "b/x"] {
            assert!(local_path(Path::new(entry), "a", &to).is_err(), "{entry}");
        }
    }
}
