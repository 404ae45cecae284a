//! `quorate oidc issuer` and `quorate task endpoints`: how applications in tasks reach this cluster and AWS.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_operations::admin;
use quorate_services::task_access::{DISCOVERY_PATH, KEYS_PATH};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::show;
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct IssuerArgs {
    /// Turn the issuer on with this URL, or change its URL. AWS must be able to read the issuer's documents below the URL
    #[arg(long)]
    url: Option<String>,
    /// Write the issuer's two documents into this directory, for upload to the URL
    #[arg(long, value_name = "DIRECTORY")]
    export: Option<PathBuf>,
    /// Sign with the next key, which the documents already contain. Export the documents again before the next rotation
    #[arg(long)]
    rotate_key: bool,
    /// Turn the issuer off and delete its keys
    #[arg(long, conflicts_with_all = ["url", "export", "rotate_key"])]
    off: bool,
}

#[derive(Args, Debug)]
pub(crate) struct EndpointsArgs {
    /// The new setting. Without it, the command shows the current setting
    #[arg(value_parser = ["on", "off"])]
    setting: Option<String>,
}

/// Changes the settings if there is an `input`, and returns them.
async fn call(
    client_args: &ClientArgs,
    input: Option<admin::ConfigureTaskAccess>,
) -> Result<quorate_operations::WithJson<admin::TaskAccess>, Failure> {
    let client = client_args.access.client()?;
    Ok(match input {
        Some(change) => client.request_json(&change).await?,
        None => client.request_json(&admin::DescribeTaskAccess).await?,
    })
}

pub(crate) async fn endpoints(
    args: &EndpointsArgs,
    client_args: &ClientArgs,
) -> Result<(), Failure> {
    let input = args.setting.as_ref().map(|it| admin::ConfigureTaskAccess {
        endpoints: Some(it == "on"),
        ..Default::default()
    });
    let answer = call(client_args, input).await?;
    show(client_args.output, &answer, |it: &admin::TaskAccess| {
        let state = if it.endpoints { "get" } else { "do not get" };
        format!("New tasks with a task role {state} the endpoints of this cluster's services.\n")
    })
}

pub(crate) async fn issuer(args: &IssuerArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let is_change = args.url.is_some() || args.rotate_key || args.off;
    let input = is_change.then(|| admin::ConfigureTaskAccess {
        issuer_url: args.url.clone(),
        rotate_key: args.rotate_key,
        remove_issuer: args.off,
        ..Default::default()
    });
    if is_change && let Some(directory) = &args.export {
        check_writable(directory)?;
    }
    let answer = call(client_args, input).await?;
    if let Some(directory) = &args.export {
        export(&answer, directory)?;
    }
    show(
        client_args.output,
        &answer,
        |it: &admin::TaskAccess| match &it.issuer_url {
            Some(url) => {
                let url = crate::escape::value(url);
                format!(
                    "The issuer is {url}. AWS must be able to read:\n  {url}{DISCOVERY_PATH}\n  {url}{KEYS_PATH}\n"
                )
            }
            None => "The issuer is off. To turn it on: quorate oidc issuer --url URL\n".to_owned(),
        },
    )
}

/// Creates the directory for the issuer's documents, and checks that it accepts a file.
fn check_writable(directory: &Path) -> Result<(), Failure> {
    let document = directory.join(KEYS_PATH.trim_start_matches('/'));
    let parent = document.parent().unwrap_or(directory);
    fs::create_dir_all(parent)
        .and_then(|()| tempfile::tempfile_in(parent))
        .map(drop)
        .map_err(|error| {
            let what = format!(
                "nothing was changed, because {} cannot be written",
                parent.display()
            );
            Failure::new(Exit::Usage, what)
                .because(error)
                .next("give --export a writable directory")
        })
}

fn export(answer: &admin::TaskAccess, directory: &Path) -> Result<(), Failure> {
    let off = || {
        Failure::new(
            Exit::Usage,
            "nothing was exported, because the issuer is off",
        )
        .next("add --url URL")
    };
    for (name, document) in [
        (DISCOVERY_PATH, &answer.discovery),
        (KEYS_PATH, &answer.key_set),
    ] {
        let text = format!("{:#}\n", document.as_ref().ok_or_else(off)?);
        let path = directory.join(name.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap_or(directory))
            .and_then(|()| fs::write(&path, text))
            .map_err(|error| {
                Failure::new(Exit::Usage, format!("cannot write {}", path.display())).because(error)
            })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_writable;

    #[test]
    fn a_file_is_refused_as_the_export_directory() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.key");
        std::fs::write(&file, "").unwrap();
        assert!(check_writable(&file).is_err());
        assert!(check_writable(&directory.path().join("new")).is_ok());
    }
}
