//! `quorate image`: the images in the cluster's registry.

mod archive;
pub(crate) mod build;
pub(crate) mod files;
pub(crate) mod push;

use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::{admin, ecr};
use quorate_presentation::bytes;
use quorate_services::ecr::names::{is_host, is_repository_name, is_tag};
use serde_json::json;

use crate::commands::ClientArgs;
use crate::commands::workloads::owner::Intended;
use crate::failure::{Exit, Failure};
use crate::render::{Format, row, show_text, table, time};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// Push an image from this machine's Docker, and print the name to use in task definitions. Creates the repository if needed
    Push {
        /// Name of the image in the local Docker engine
        #[arg(value_name = "NAME[:TAG]")]
        image: String,
        /// Name to give the image in the registry [default: the local name without its registry host]
        #[arg(long = "as", value_name = "NAME[:TAG]")]
        target: Option<String>,
        /// The cluster that is expected to own the repository. The command stops if another cluster owns it [default: the cluster of your access key]
        #[arg(long, value_name = "CLUSTER")]
        owner: Option<String>,
    },
    /// List images, and what uses each
    Ls {
        /// List only the images of this repository
        repository: Option<String>,
    },
    /// Remove a tag or an image. A digest removes the image with all its tags. Removing an image's last tag also removes the image
    Rm {
        /// Tag or digest of the image to remove
        #[arg(value_name = "NAME:TAG|NAME@DIGEST")]
        image: String,
        /// Remove the image even if a task, a service or a schedule uses it
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn run(command: ImageCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let (client, output) = (client_args.access.client()?, client_args.output);
    match command {
        ImageCommand::Push {
            image,
            target,
            owner,
        } => {
            let id = image.trim_start_matches("sha256:");
            if target.is_none() && id.len() >= 12 && id.bytes().all(|it| it.is_ascii_hexdigit()) {
                return Err(
                    Failure::new(Exit::Usage, format!("{image} is the id of an image"))
                        .next("name it with --as NAME:TAG"),
                );
            }
            let (repository, tag) = split(target.as_ref().unwrap_or(&image))?;
            if !is_tag(tag) {
                return Err(Failure::new(Exit::Usage, format!("{tag:?} is not a tag"))
                    .next("name one with --as NAME:TAG"));
            }
            let intended = Intended::Owner(owner.as_deref());
            let pushed = Box::pin(push::push(&client, &image, repository, tag, intended)).await?;
            show_text(output, &pushed, &format!("{}\n", pushed.image))
        }
        ImageCommand::Ls { repository } => list(&client, repository, output).await,
        ImageCommand::Rm { image, force } => remove(&client, &image, force, output).await,
    }
}

/// Splits an image name into its repository and its digest or tag.
pub(crate) fn split(image: &str) -> Result<(&str, &str), Failure> {
    let path = image
        .split_once('/')
        .filter(|(host, _)| is_host(host))
        .map_or(image, |it| it.1);
    let (repository, reference) = path
        .split_once('@')
        .or(path.split_once(':'))
        .unwrap_or((path, "latest"));
    if !is_repository_name(repository) {
        return Err(Failure::new(
            Exit::Usage,
            format!(
                "{repository:?} is not a repository's name: 2 to 256 lower-case letters and digits, which . _ - and / may separate"
            ),
        ));
    }
    Ok((repository, reference))
}

async fn images(client: &Client, repository: &str) -> Result<Vec<admin::ImageSummary>, Failure> {
    Ok(client
        .all_pages(admin::ListImageSummaries {
            repository_name: repository.to_owned(),
            ..Default::default()
        })
        .await?)
}

/// Lists a repository's images, newest first. The list is empty if the repository does not exist.
pub(crate) async fn stored(
    client: &Client,
    repository: &str,
) -> Result<Vec<admin::ImageSummary>, Failure> {
    match images(client, repository).await {
        Err(failure) if failure.code == Exit::NotFound as u8 => Ok(Vec::new()),
        other => other,
    }
}

/// The digest of an image that a node can serve.
pub(crate) async fn find(
    client: &Client,
    repository: &str,
    tag: &str,
) -> Result<Option<String>, Failure> {
    Ok(stored(client, repository)
        .await?
        .into_iter()
        .find(|it| it.status == "AVAILABLE" && it.tags.iter().any(|own| own == tag))
        .map(|it| it.digest))
}

/// The repository's URI, for use in task definitions.
pub(crate) async fn uri(client: &Client, repository: &str) -> Result<String, Failure> {
    Ok(format!(
        "{}.dkr.ecr.{}.amazonaws.com/{repository}",
        client.caller_identity().await?.account,
        client.region()
    ))
}

async fn is_in_registry(client: &Client, image: &str) -> Result<bool, Failure> {
    Ok(image.contains(".dkr.ecr.") && image.starts_with(&uri(client, "").await?))
}

/// Reads an image's ports and volumes, if the cluster's registry or the local Docker engine has the image.
pub(crate) async fn inspect(
    client: &Client,
    image: &str,
) -> Result<Option<quorate_agent::ImageFacts>, Failure> {
    if let Ok((repository, reference)) = split(image)
        && is_in_registry(client, image).await?
    {
        return push::facts(client, repository, reference).await;
    }
    Ok(Box::pin(quorate_agent::inspect_image(&Default::default(), image)).await)
}

fn docker(words: &[&str]) -> bool {
    std::process::Command::new("docker")
        .args(words)
        .output()
        .is_ok_and(|it| it.status.success())
}

/// Pulls a tag of an outside registry again, and returns the digests that it has now. Returns none if this machine cannot tell.
pub(crate) async fn pull_again(
    client: &Client,
    image: &str,
) -> Result<std::collections::BTreeSet<String>, Failure> {
    let before = inspect(client, image).await?;
    let is_built_here = before.as_ref().is_some_and(|it| it.local_id.is_some());
    if is_built_here
        || image.contains('@')
        || is_in_registry(client, image).await?
        || !docker(&["pull", "--quiet", "--", image])
    {
        return Ok(Default::default());
    }
    let facts = inspect(client, image).await?.unwrap_or_default();
    // Docker's containerd store would take the image for one that was built here.
    if facts.local_id.is_some() {
        docker(&["rmi", "--", image]);
    }
    Ok(facts.digests.into_iter().collect())
}

/// Also returns whether this machine has an engine that tried to pull the image and failed.
pub(crate) async fn inspect_or_pull(
    client: &Client,
    image: &str,
) -> Result<(Option<quorate_agent::ImageFacts>, bool), Failure> {
    let mut has_pull_failed = false;
    let mut facts = inspect(client, image).await?;
    if facts.is_none() && !is_in_registry(client, image).await? {
        push::progress(
            &format!("pulling {image:?} to read its ports and volumes"),
            true,
        );
        has_pull_failed = !docker(&["pull", "--quiet", "--", image]) && docker(&["version"]);
        facts = inspect(client, image).await?;
        // Docker's containerd store cannot tell a pulled image from a built one. An agent on this machine would never update the tag.
        if facts.as_mut().and_then(|it| it.local_id.take()).is_some() {
            docker(&["rmi", "--", image]);
        }
    }
    if facts.is_none() {
        crate::commands::inspect::logs::warn(&format!(
            "this machine cannot read {image}, so the ports and volumes that the image declares are unknown; check the image's name"
        ));
    }
    Ok((facts, has_pull_failed))
}

async fn list(client: &Client, only: Option<String>, output: Format) -> Result<(), Failure> {
    let mut repositories = client
        .all_pages(admin::ListRepositorySummaries::default())
        .await?;
    repositories.retain(|it| only.as_ref().is_none_or(|name| *name == it.name));
    let (mut all, mut rows) = (Vec::new(), Vec::new());
    for name in only.map_or_else(
        || repositories.iter().map(|it| it.name.clone()).collect(),
        |name| vec![name],
    ) {
        let found = images(client, &name).await?;
        rows.extend(
            found
                .is_empty()
                .then(|| row![name, "", "", "", "", "EMPTY", ""]),
        );
        rows.extend(found.iter().map(|it| {
            row![
                name,
                it.tags.join(","),
                format!("{:.19}", it.digest),
                bytes(it.bytes),
                time(it.pushed_at),
                it.status,
                it.used_by.join(", ")
            ]
        }));
        all.extend(found);
    }
    let mut text = table(
        &[
            "REPOSITORY",
            "TAGS",
            "DIGEST",
            "SIZE",
            "PUSHED",
            "STATUS",
            "USED BY",
        ],
        rows,
    );
    text.extend(
        repositories
            .iter()
            .filter(|it| !it.not_applied.is_empty())
            .map(|it| {
                format!(
                    "Not applied to {}: {}\n",
                    it.name,
                    it.not_applied.join(", ")
                )
            }),
    );
    show_text(
        output,
        &json!({"repositories": repositories, "images": all}),
        &text,
    )
}

async fn remove(
    client: &Client,
    name: &str,
    is_forced: bool,
    output: Format,
) -> Result<(), Failure> {
    let (repository, reference) = split(name)?;
    let mut found = images(client, repository).await?;
    // The shortened digest that `image ls` prints is accepted too.
    found.retain(|it| {
        if is_tag(reference) {
            it.tags.iter().any(|tag| tag == reference)
        } else {
            reference.len() >= 19 && it.digest.starts_with(reference)
        }
    });
    let [image] = &found[..] else {
        return Err(Failure::new(
            Exit::NotFound,
            format!("{repository} has no image {reference}"),
        )
        .next(format!("quorate image ls {repository}")));
    };
    if !is_forced && !image.used_by.is_empty() {
        return Err(Failure::new(
            Exit::Failed,
            format!("{name} is used by {}", image.used_by.join(", ")),
        )
        .next("add --force to remove the image anyway"));
    }
    let tag = if is_tag(reference) { reference } else { "" };
    let id = ecr::ImageIdentifier {
        image_tag: tag.to_owned(),
        image_digest: image.digest.clone(),
    };
    let answer = client
        .request_json(&ecr::BatchDeleteImage {
            repository_name: repository.to_owned(),
            image_ids: vec![id.clone()],
        })
        .await?;
    match answer.failures.last() {
        Some(failure) => Err(Failure::new(Exit::Failed, failure.failure_reason.clone())),
        None => show_text(output, &answer, &format!("Removed {name}\n")),
    }
}
