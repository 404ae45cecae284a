//! `quorate up`: translates a Compose file, builds its images, checks the plan, uploads, and submits the specification.

use std::path::PathBuf;

use clap::Args;
use quorate_client::Client;
use quorate_compose::{Notes, Options, Project, Sources};
use quorate_operations::project::{self, Plan, Submission};

use super::images::Images;
use super::lookup::{self, ProjectArgs};
use super::uploads::Uploads;
use super::watch::{self, ChangeArgs, Preview};
use super::{Result, engine, invalid};
use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct UpArgs {
    /// Deploy only these services and their dependencies. The first argument may be a Compose file instead
    #[arg(value_name = "SERVICE|FILE")]
    names: Vec<PathBuf>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    change: ChangeArgs,
    /// Name of the cluster [default: the project's current cluster, the cluster of your access key, or default]
    #[arg(long)]
    cluster: Option<String>,
    /// Also run the services of this profile (repeatable) [env: COMPOSE_PROFILES]
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Wait only for services that others depend on
    #[arg(long, short)]
    detach: bool,
    /// Wait until every service is stable, even with --detach. This is the default
    #[arg(long)]
    wait: bool,
    /// Run this number of tasks of a service, whatever the file says (repeatable)
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = scale)]
    scale: Vec<(String, u32)>,
    /// Fail without deploying if any key of the Compose file cannot be applied as written
    #[arg(long)]
    strict: bool,
    /// Deploy despite warnings that data could be lost or a service could be unreachable
    #[arg(long)]
    accept_risks: bool,
    /// Build images even if their sources have not changed
    #[arg(long)]
    build: bool,
    /// Whether to pull image tags again. A pull that changes an image makes a version, which you can roll back
    #[arg(long, value_parser = ["always", "missing", "policy"], default_value = "policy", value_name = "WHEN")]
    pull: String,
    /// Redeploy every service even if it has not changed. This pulls image tags again
    #[arg(long)]
    force_recreate: bool,
    /// Remove services that are not in the file, even if they were deployed from another directory or with other files
    #[arg(long)]
    remove_orphans: bool,
    /// Drop the settings that were added to the task definitions outside the Compose file
    #[arg(long)]
    reset: bool,
}

fn scale(text: &str) -> std::result::Result<(String, u32), &'static str> {
    text.split_once('=')
        .and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)))
        .ok_or("expected SERVICE=NUMBER")
}

impl UpArgs {
    fn read(&self) -> Result<(Sources, Options)> {
        let file = self.names.first().filter(|it| {
            let text = it.to_string_lossy();
            text.contains('/') || text.ends_with(".yaml") || text.ends_with(".yml") || it.is_file()
        });
        // A program or script often has the name of its service.
        let (sources, services) = match self.project.sources(file.cloned()) {
            Err(failure) if file.is_some_and(|it| !it.to_string_lossy().contains(['.', '/'])) => (
                self.project.sources(None).map_err(|_| failure)?,
                &self.names[..],
            ),
            other => (other?, &self.names[usize::from(file.is_some())..]),
        };
        let options = Options {
            profiles: self.profiles.clone(),
            services: services.iter().map(|it| it.display().to_string()).collect(),
            scale: self.scale.iter().cloned().collect(),
            ..Options::default()
        };
        Ok((sources, options))
    }

    fn waits(&self) -> bool {
        self.wait || !self.detach
    }

    fn check(&self, notes: &Notes) -> Result<()> {
        if self.strict && !notes.all().is_empty() {
            return Err(invalid(format!("--strict: {}", notes.all().join("; "))));
        }
        watch::check_risks(notes, self.accept_risks)
    }

    /// Asks the cluster for its plan. Nothing is uploaded yet.
    async fn plan<'a>(
        &self,
        client: &'a Client,
        project: &'a Project,
        options: &Options,
        images: &Images,
    ) -> Result<(Submission, Uploads<'a>, Plan)> {
        let selected = project.selected(&options.services);
        let mut specification = project.specification(&engine::machine_name());
        specification
            .services
            .iter_mut()
            .for_each(|it| images.fill(it));
        let uploads = Uploads::compare(client, project, &selected, &mut specification).await?;
        let submission = Submission {
            name: project.name.clone(),
            written_name: project.written_name.clone(),
            cluster: self.cluster.clone(),
            specification: Some(specification),
            only: options
                .services
                .iter()
                .filter_map(|it| project.service_of(it))
                .map(|it| it.name.clone())
                .collect(),
            pulls: images.pulls.clone(),
            force_recreate: self.force_recreate,
            reset: self.reset,
            remove_orphans: self.remove_orphans,
            accept_risks: self.accept_risks,
            ..Submission::default()
        };
        let plan = watch::plan(client, &submission).await?;
        for service in selected
            .iter()
            .filter(|it| options.scale.contains_key(&it.name))
        {
            if let Some(count) = plan.autoscaled.get(&service.family) {
                let why = format!(
                    "Autoscaling controls {}, so its number of replicas stays at {count}.",
                    service.family
                );
                let next =
                    "change or turn off the service's autoscaling with `quorate service autoscale`";
                return Err(invalid(format!("--scale: nothing was deployed. {why}")).next(next));
            }
        }
        Ok((submission, uploads, plan))
    }

    /// Builds and inspects the images of the draft, and adds what they declare to `options`.
    async fn prepare(
        &self,
        client: &Client,
        draft: &Project,
        deployed: &project::Project,
        options: &mut Options,
    ) -> Result<Images> {
        let cluster = self.cluster.as_deref().unwrap_or("default");
        if self.waits()
            && !self.change.dry_run
            && crate::dev::defaults::is_dev_without_docker(client, cluster).await
        {
            let what = "nothing was changed: `quorate up` needs Docker, and this `quorate dev` runs tasks as processes";
            return Err(Failure::new(Exit::Failed, what)
                .next("install Docker, and start `quorate dev` as root"));
        }
        let selected = draft.selected(&options.services);
        for name in options.scale.keys() {
            if !options.services.is_empty() && !options.services.contains(name) {
                return Err(invalid(format!(
                    "--scale: {name} is not among the services that you named"
                )));
            }
            if selected.iter().all(|it| it.name != *name || it.is_job()) {
                return Err(invalid(format!(
                    "--scale: {name} runs once, or in the task of another service"
                )));
            }
        }
        let mut intended = self.cluster.clone();
        if intended.is_none() && !draft.builds.is_empty() && !deployed.cluster.is_empty() {
            // A team may have taken the project's name, so its cluster counts only for a caller who has deployed it before.
            let caller = client.caller_identity().await?.arn;
            let is_known = deployed
                .versions
                .iter()
                .any(|it| it.submitted_by == caller && it.action == project::Action::Up);
            intended = is_known.then(|| deployed.cluster.clone());
        }
        let mut images = Images::new(self.build, self.change.dry_run, intended);
        images.pulls_all =
            self.pull == "always" || self.force_recreate && options.services.is_empty();
        images.pulls_by_policy = self.pull == "policy";
        // The selected services come first, because another service may have the same image.
        let others = draft.services.iter().filter(|it| !selected.contains(it));
        for service in selected.iter().copied().chain(others) {
            let before = deployed
                .services
                .iter()
                .find(|it| it.family == service.family);
            Box::pin(images.prepare(client, draft, service, before, options)).await?;
        }
        let risks = images.risks.iter().cloned().collect();
        self.check(&Notes {
            risks,
            ..Notes::default()
        })?;
        Ok(images)
    }
}

pub(super) async fn run(args: &UpArgs, client_args: &ClientArgs) -> Result<()> {
    let (sources, mut options) = args.read()?;
    // The project is translated twice: the draft names the images, and the images can declare volumes and ports.
    let draft = sources.translate(&options).map_err(invalid)?;
    args.check(&draft.notes)?;
    for definition in draft.services.iter().map(|service| &service.definition) {
        quorate_services::volumes::policy::check_labels(definition)
            .map_err(|why| invalid(why.message()))?;
    }
    let client = client_args.access.client()?;
    let deployed = lookup::describe(&client, &draft.name)
        .await?
        .unwrap_or_default();
    let images = args
        .prepare(&client, &draft, &deployed, &mut options)
        .await?;

    let mut project = &sources.translate(&options).map_err(invalid)?;
    let without_labels;
    let has_domains = deployed
        .endpoints
        .iter()
        .any(|it| it.address.contains("://"));
    let (mut submission, mut uploads, plan) =
        match args.plan(&client, project, &options, &images).await {
            // Traefik's labels may be meant for a proxy of another project, which has ports 80 and 443.
            Err(failure) if failure.code == Exit::PortTaken as u8 && !has_domains => {
                options.traefik_obstacle = Some(failure.to_string());
                without_labels = sources.translate(&options).map_err(invalid)?;
                project = &without_labels;
                args.check(&project.notes).map_err(|_| failure)?;
                args.plan(&client, project, &options, &images).await?
            }
            other => other?,
        };

    let mut notes = project.notes.clone();
    notes
        .risks
        .extend(images.risks.into_iter().chain(plan.risks.clone()));
    notes
        .risks
        .extend(engine::risks(&client, project, &deployed, &plan).await);
    args.check(&notes)?;
    let mut preview = Preview { notes, plan };
    let own = [images.changes, uploads.plan(&preview.plan.uploads)?].concat();
    preview.plan.changes.splice(..0, own);
    preview.print(client_args.output)?;
    if !args.change.dry_run
        && let Some(specification) = &mut submission.specification
    {
        Box::pin(uploads.send(&preview.plan.uploads, specification)).await?;
    }
    args.change
        .apply(client_args, &submission, preview, args.waits())
        .await
}
