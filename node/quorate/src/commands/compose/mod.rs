//! `quorate up` and `quorate down`: Compose files.
//!
//! `quorate_compose` turns a file into a project without calling the cluster. `apply` compares the cluster with a project, and runs twice: once to list the
//! changes, and once to make them.

mod apply;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use self::apply::Applier;
use super::ClientArgs;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, print, show_text, table};
use quorate_compose::{Notes, Project, Selection, Sources};

#[derive(Args, Debug)]
pub(crate) struct ProjectArgs {
    /// The Compose file [default: COMPOSE_FILE, or compose.yaml and compose.override.yaml in this directory or a parent]
    file: Option<PathBuf>,
    /// A Compose file (repeatable). Later files override earlier files
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Base directory for relative paths [default: the directory of the first Compose file]
    #[arg(long, value_name = "DIRECTORY")]
    project_directory: Option<PathBuf>,
    /// Name of the project [default: COMPOSE_PROJECT_NAME, the file's `name`, or the directory's name]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// File with variables to substitute in the Compose file (repeatable) [default: .env in the project directory]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Show the plan without applying it
    #[arg(long)]
    dry_run: bool,
    /// Seconds to wait for each service
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct UpArgs {
    #[command(flatten)]
    project: ProjectArgs,
    /// Name of the cluster [default: the project's current cluster, or default]
    #[arg(long)]
    cluster: Option<String>,
    /// Also run the services of this profile (repeatable) [env: COMPOSE_PROFILES]
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Wait only for services that others depend on
    #[arg(long, short)]
    detach: bool,
    /// Fail without deploying if any key of the Compose file cannot be applied as written
    #[arg(long)]
    strict: bool,
    /// Deploy despite warnings that data could be lost or a service could be unreachable
    #[arg(long)]
    accept_risks: bool,
    /// Build images even if their sources have not changed
    #[arg(long)]
    build: bool,
    /// Redeploy every service even if it has not changed. This pulls image tags again
    #[arg(long)]
    force_recreate: bool,
}

impl ProjectArgs {
    fn sources(&self) -> Result<Sources, Failure> {
        if let Some(name) = self
            .file
            .as_ref()
            .filter(|it| !it.exists() && it.extension().is_none())
        {
            return Err(invalid(format!("there is no file {}", name.display()))
                .next("this argument is a Compose file, not a service. To run only some services, use profiles"));
        }
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Sources::read(Selection {
            files: self.file.iter().chain(&self.files).cloned().collect(),
            directory: PathBuf::new(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            name: self.project_name.clone(),
            variables: variables.collect(),
        })
        .map_err(invalid)
    }
}

fn invalid(what: String) -> Failure {
    Failure::new(Exit::Usage, what)
}

impl UpArgs {
    fn check(&self, notes: &Notes) -> Result<(), Failure> {
        if self.strict && !notes.all().is_empty() {
            return Err(invalid(format!("--strict: {}", notes.all().join("; "))));
        }
        if notes.risks.is_empty() || self.accept_risks {
            return Ok(());
        }
        Err(invalid(format!(
            "nothing was deployed, because this could lose data or leave a service unreachable:{}",
            risks(notes)
        ))
        .next("change the file, or add --accept-risks"))
    }
}

fn risks(notes: &Notes) -> String {
    notes
        .risks
        .iter()
        .map(|it| format!("\n  {}", escape::value(it)))
        .collect()
}

pub(crate) async fn up(args: &UpArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let sources = args.project.sources()?;
    // The project is translated twice: the draft names the images, and the images can declare more volumes.
    let draft = sources
        .project(&args.profiles, &Default::default())
        .map_err(invalid)?;
    args.check(&draft.notes)?;
    let client = client_args.access.client()?;
    let waits = !args.detach && !args.project.dry_run;
    if waits
        && crate::dev::defaults::is_dev_without_docker(
            &client,
            args.cluster.as_deref().unwrap_or("default"),
        )
        .await
    {
        let what = "nothing was changed: `quorate up` needs Docker, and this `quorate dev` runs tasks as processes";
        return Err(Failure::new(Exit::Failed, what)
            .next("install Docker, and start `quorate dev` as root"));
    }
    let mut applier = Applier::open(
        &client,
        &draft,
        args.cluster.as_deref(),
        Duration::from_secs(args.project.timeout),
    )
    .await?;
    applier.validate().await?;
    let (volumes, image_risks) =
        Box::pin(applier.ensure_images(args.build, args.project.dry_run)).await?;
    let mut project = sources.project(&args.profiles, &volumes).map_err(invalid)?;
    applier.note_volumes(&mut project).await?;
    project
        .notes
        .risks
        .extend(applier.replacement_risk().await?);
    project.notes.risks.extend(image_risks);
    args.check(&project.notes)?;
    if client_args.output == Format::Table {
        if !project.notes.risks.is_empty() {
            print(&format!("Accepted risks:{}\n\n", risks(&project.notes)))?;
        }
        if !project.notes.harmless.is_empty() {
            print(&format!(
                "Not applied as written: {}\n\n",
                escape::value(&project.notes.in_one_line())
            ))?;
        }
    }
    (applier.project, applier.is_forced) = (&project, args.force_recreate);
    Box::pin(converge(applier, &args.project, !args.detach, client_args)).await
}

/// Removes a project by converging on a project without services. With `--project-name`, no Compose file is needed.
pub(crate) async fn down(args: &ProjectArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let project = match &args.project_name {
        Some(name) => Project::named(name).map_err(invalid)?,
        None => args.sources().map(|it| Project {
            name: it.name,
            written_name: it.written_name,
            ..Project::default()
        })?,
    };
    let client = client_args.access.client()?;
    Box::pin(converge(
        Applier::open(&client, &project, None, Duration::from_secs(args.timeout)).await?,
        args,
        true,
        client_args,
    ))
    .await
}

async fn converge(
    mut applier: Applier<'_>,
    args: &ProjectArgs,
    waits: bool,
    client_args: &ClientArgs,
) -> Result<(), Failure> {
    let project = applier.project;
    applier.plan().await?;
    let changes = std::mem::take(&mut applier.changes);
    applier.is_verbose = client_args.output == Format::Table;
    if applier.is_verbose {
        let rows = changes.iter().map(|change| {
            vec![
                change.action.to_owned(),
                change.kind.to_owned(),
                change.name.clone(),
            ]
        });
        print(&if changes.is_empty() {
            "Nothing to change.\n".to_owned()
        } else {
            table(&["ACTION", "KIND", "NAME"], rows) + "\n"
        })?;
    }
    for definition in project
        .services
        .iter()
        .filter_map(|it| it.definition.as_object())
    {
        quorate_api::volumes::policy::check_labels(definition)
            .map_err(|why| Failure::new(Exit::Usage, why.message()))?;
    }
    if !args.dry_run {
        applier.apply(waits).await?;
    }
    let answer = json!({"project": project.name, "notApplied": project.notes.all(), "risks": project.notes.risks, "changes": changes, "endpoints": applier.endpoints});
    let lines = applier
        .endpoints
        .iter()
        .map(|one| format!("{} is at {}\n", one.service, one.address));
    show_text(client_args.output, &answer, &lines.collect::<String>())
}
