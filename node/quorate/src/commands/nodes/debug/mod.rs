//! `quorate debug bundle`: an archive of this machine's and the cluster's state, for a bug report.

mod redact;

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_client::{Client, ClientError};
use quorate_operations::Request as _;
use quorate_operations::ecs;
use quorate_operations::{Paged, admin};
use serde_json::{Value, json};

use super::doctor::{self, DoctorArgs};
use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::show_text;
use crate::response::Requests;
use crate::unit::Unit;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The most items collected of each kind: clusters, and each cluster's instances, services, running tasks and stopped tasks.
const LISTED_MAX: usize = 100;
/// Names of files in the bundle, each with the command whose output it holds.
const COMMANDS: [(&str, &str); 9] = [
    ("kernel.txt", "uname -srvm"),
    (
        "node.log",
        "journalctl --no-pager --output=short-iso-precise --lines=5000 --unit=quorate-server",
    ),
    (
        "agent.log",
        "journalctl --no-pager --output=short-iso-precise --lines=5000 --unit=quorate-agent",
    ),
    ("docker.txt", "docker version"),
    ("addresses.txt", "ip address"),
    ("routes.txt", "ip route"),
    ("firewall.txt", "nft list ruleset"),
    ("disks.txt", "df -h --local"),
    ("memory.txt", "free -m"),
];

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Write an archive with checks, settings, logs and the cluster's state. The archive omits keys, tokens, secrets, and the environment variables and commands of containers
    Bundle {
        /// Archive to write. The file must not exist yet [default: quorate-debug-TIME.tar.gz]
        file: Option<PathBuf>,
    },
}

#[derive(Default)]
struct Bundle {
    files: Vec<(String, String)>,
    /// What could not be collected.
    missing: Vec<String>,
}

pub(crate) async fn run(
    DebugCommand::Bundle { file }: DebugCommand,
    client_args: &ClientArgs,
) -> Result<(), Failure> {
    let now = jiff::Timestamp::now();
    let path = file.unwrap_or_else(|| {
        now.strftime("quorate-debug-%Y%m%dT%H%M%SZ.tar.gz")
            .to_string()
            .into()
    });
    let mut bundle = Bundle::default();
    bundle.add_machine().await;
    let added = async {
        Ok::<_, Failure>(
            bundle
                .add_control_plane(&client_args.access.client_within(CALL_TIMEOUT)?)
                .await?,
        )
    };
    if let Err(error) = added.await {
        bundle.missing.push(format!("the cluster's state: {error}"));
    }
    bundle
        .files
        .push(("missing.txt".to_owned(), bundle.missing.join("\n")));
    let created = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let created = created.map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot create {}", path.display())).because(error)
    })?;
    let mut archive = tar::Builder::new(GzEncoder::new(created, Compression::default()));
    for (name, content) in &bundle.files {
        let (mut header, content) = (tar::Header::new_gnu(), redact::text(content));
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(
            &mut header,
            format!("quorate-debug/{name}"),
            content.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()?;
    let missing: String = bundle
        .missing
        .iter()
        .map(|what| format!("Not collected: {what}\n"))
        .collect();
    show_text(
        client_args.output,
        &json!({"file": path.to_string_lossy(), "missing": bundle.missing}),
        &format!(
            "{}\n{missing}It holds names, addresses and error messages. Read it before you share it.\n",
            path.display()
        ),
    )
}

impl Bundle {
    fn add_json(&mut self, name: &str, mut value: Value) {
        redact::json(&mut value);
        self.files
            .push((format!("{name}.json"), format!("{value:#}\n")));
    }

    async fn add_machine(&mut self) {
        self.files.push((
            "version.txt".to_owned(),
            format!("quorate {}\n", quorate_proto::build_info::version()),
        ));
        self.add_json(
            "doctor",
            json!(doctor::report(&DoctorArgs::default()).await),
        );
        for (name, path) in [
            ("agent-settings", Unit::AGENT.default_file()),
            ("node-settings", Unit::SERVER.default_file()),
        ] {
            match std::fs::read_to_string(&path)
                .ok()
                .and_then(|text| toml::from_str(&text).ok())
            {
                Some(settings) => self.add_json(name, settings),
                None => self.missing.push(path.display().to_string()),
            }
        }
        for (name, line) in COMMANDS {
            let words: Vec<&str> = line.split(' ').collect();
            match doctor::output(words[0], &words[1..]).await {
                Some(printed) => self.files.push((name.to_owned(), printed)),
                None => self.missing.push(format!("the output of {line}")),
            }
        }
    }

    /// Adds the cluster's state. The first two operations work without a leader.
    async fn add_control_plane(&mut self, client: &Client) -> Result<(), ClientError> {
        for call in [
            admin::ListNodes::default().to_call(),
            admin::DescribeUpgrade.to_call(),
            admin::DescribeSettings.to_call(),
            admin::DescribeNetwork.to_call(),
            admin::DescribeManagedScaling.to_call(),
        ] {
            let operation = call.operation;
            match client.execute(call).await {
                Ok(answer) => self.add_json(operation, answer),
                Err(error) if error.is_passing() => return Err(error),
                Err(error) => self.missing.push(format!("{operation}: {error}")),
            }
        }
        let listed = client
            .request(&ecs::ListClusters {
                max_results: Some(LISTED_MAX as u64),
                ..Default::default()
            })
            .await?;
        for cluster in &listed.cluster_arns {
            self.add_cluster(client, crate::render::short(cluster))
                .await?;
        }
        Ok(())
    }

    /// The first page of a list. Further pages are noted as missing.
    async fn first_page<R: Paged>(
        &mut self,
        client: &Client,
        mut request: R,
        name: &str,
        cluster: &str,
    ) -> Result<Vec<R::Item>, ClientError> {
        let mut items = Vec::new();
        let page = client.request(&request).await?;
        if request.advance(page, &mut items) {
            self.missing
                .push(format!("{name} of {cluster} after the first {LISTED_MAX}"));
        }
        Ok(items)
    }

    async fn add_cluster(&mut self, client: &Client, cluster: &str) -> Result<(), ClientError> {
        self.add_instances(client, cluster).await?;
        let mut definitions = self.add_services(client, cluster).await?;
        for (name, status) in [("tasks", "RUNNING"), ("stopped-tasks", "STOPPED")] {
            definitions.extend(self.add_tasks(client, cluster, name, status).await?);
        }
        let mut described = Vec::new();
        for arn in definitions {
            let describe = ecs::DescribeTaskDefinition {
                task_definition: arn.clone(),
                ..Default::default()
            };
            match client.request_json(&describe).await {
                Ok(definition) => described.push(definition.json),
                Err(error) => self.missing.push(format!("{arn}: {error}")),
            }
        }
        self.add_json(&format!("clusters/{cluster}/definitions"), described.into());
        Ok(())
    }

    async fn add_instances(&mut self, client: &Client, cluster: &str) -> Result<(), ClientError> {
        let list = ecs::ListContainerInstances {
            cluster: cluster.to_owned(),
            max_results: Some(LISTED_MAX as u64),
            ..Default::default()
        };
        let describe = ecs::DescribeContainerInstances {
            cluster: cluster.to_owned(),
            container_instances: self.first_page(client, list, "instances", cluster).await?,
            ..Default::default()
        };
        let instances = client.request_in_batches(&describe).await?;
        self.add_json(&format!("clusters/{cluster}/instances"), instances.json);
        Ok(())
    }

    /// Returns the task definitions that the services use.
    async fn add_services(
        &mut self,
        client: &Client,
        cluster: &str,
    ) -> Result<BTreeSet<String>, ClientError> {
        let list = ecs::ListServices {
            cluster: cluster.to_owned(),
            max_results: Some(LISTED_MAX as u64),
            ..Default::default()
        };
        let describe = ecs::DescribeServices {
            cluster: cluster.to_owned(),
            services: self.first_page(client, list, "services", cluster).await?,
            ..Default::default()
        };
        let described = client.request_in_batches(&describe).await?;
        let deployments = described
            .services
            .iter()
            .flat_map(|service| &service.deployments);
        let definitions = deployments.map(|one| one.task_definition.clone()).collect();
        self.add_json(&format!("clusters/{cluster}/services"), described.json);
        Ok(definitions)
    }

    /// Adds the tasks with the desired `status` as the file `name`. Returns the task definitions that they use.
    async fn add_tasks(
        &mut self,
        client: &Client,
        cluster: &str,
        name: &str,
        status: &str,
    ) -> Result<BTreeSet<String>, ClientError> {
        let list = ecs::ListTasks {
            cluster: cluster.to_owned(),
            max_results: Some(LISTED_MAX as u64),
            desired_status: status.to_owned(),
            ..Default::default()
        };
        let describe = ecs::DescribeTasks {
            cluster: cluster.to_owned(),
            tasks: self.first_page(client, list, name, cluster).await?,
            ..Default::default()
        };
        let described = client.request_in_batches(&describe).await?;
        let definitions = described
            .tasks
            .iter()
            .map(|task| task.task_definition_arn.clone())
            .collect();
        self.add_json(&format!("clusters/{cluster}/{name}"), described.json);
        Ok(definitions)
    }
}
