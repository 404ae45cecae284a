//! `quorate cluster`: the namespaces that tasks and instances live in.

use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::{WithJson, admin, ecs};
use serde_json::json;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show_text, table};
use crate::response::Requests;

/// The subcommands for clusters.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the ECS clusters with their numbers of instances and tasks
    Ls,
    /// Create an ECS cluster. If it already exists, nothing changes
    Create {
        /// Name of the cluster: up to 255 letters, digits, `-` and `_`
        name: String,
    },
    /// Give an existing resource to an ECS cluster, so that the keys of that cluster can use it and those of other clusters cannot
    Assign {
        /// Name or ARN of the cluster
        cluster: String,
        /// Kind of the resource
        #[arg(value_parser = ["family", "repository", "secret", "role", "schedule", "host-name", "security-group", "target-group", "namespace", "backup-destination"])]
        kind: String,
        /// Name of the resource. For a security group or a namespace, give its id. For a target group, give its ARN
        name: String,
    },
    /// Delete an ECS cluster. It must have no tasks and no instances
    Delete {
        /// Name or ARN of the cluster
        cluster: String,
    },
}

pub(crate) async fn run(command: ClusterCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let (json, cluster) = match command {
        ClusterCommand::Ls => {
            let all = describe_all(&client).await?;
            return show_text(client_args.output, &all, &clusters_table(&all.clusters));
        }
        ClusterCommand::Create { name } => {
            let answer = client
                .request_json(&ecs::CreateCluster {
                    cluster_name: name.clone(),
                })
                .await?;
            (answer.json, answer.value.cluster)
        }
        ClusterCommand::Assign {
            cluster,
            kind,
            name,
        } => {
            let request = admin::AssignOwner {
                cluster: cluster.clone(),
                kind: kind.clone(),
                name: name.clone(),
            };
            client.request(&request).await?;
            let text = format!("The {kind} {name} now belongs to the cluster {cluster}.\n");
            return show_text(client_args.output, &request, &text);
        }
        ClusterCommand::Delete { cluster } => {
            let answer = client
                .request_json(&ecs::DeleteCluster {
                    cluster: cluster.clone(),
                })
                .await?;
            (answer.json, answer.value.cluster)
        }
    };
    show_text(client_args.output, &json, &clusters_table(&[cluster]))
}

/// Every cluster that the caller may describe.
pub(crate) async fn describe_all(
    client: &Client,
) -> Result<WithJson<ecs::DescribeClustersResponse>, Failure> {
    let arns = client.all_pages(ecs::ListClusters::default()).await?;
    let describe = async |arns: &[String]| match client
        .request_in_batches(&ecs::DescribeClusters {
            clusters: arns.to_vec(),
        })
        .await
    {
        Err(error) if error.code() == Some("AccessDeniedException") => Ok(None),
        described => described.map(Some),
    };
    if let Some(all) = describe(&arns).await? {
        return Ok(all);
    }
    let mut clusters = Vec::new();
    for arn in arns.chunks(1) {
        clusters.extend(describe(arn).await?.unwrap_or_default().value.clusters);
    }
    Ok(WithJson {
        json: json!({"clusters": clusters, "failures": []}),
        value: ecs::DescribeClustersResponse { clusters },
    })
}

/// Renders clusters as a table.
pub(crate) fn clusters_table(clusters: &[WithJson<ecs::Cluster>]) -> String {
    let rows = clusters.iter().map(|it| {
        row![
            it.cluster_name,
            it.status,
            it.registered_container_instances_count,
            it.running_tasks_count,
            it.pending_tasks_count
        ]
    });
    table(
        &["CLUSTER", "STATUS", "INSTANCES", "RUNNING", "PENDING"],
        rows,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;

    #[test]
    fn a_cluster_is_a_row() {
        let cluster = json!({"clusterName": "default", "status": "ACTIVE", "registeredContainerInstancesCount": 2,
            "runningTasksCount": 3, "pendingTasksCount": 0});
        let expected = "CLUSTER  STATUS  INSTANCES  RUNNING  PENDING\ndefault  ACTIVE  2          3        0\n";
        assert_eq!(clusters_table(&[example(cluster)]), expected);
    }
}
