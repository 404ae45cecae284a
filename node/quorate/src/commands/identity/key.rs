//! `quorate key`: manages the access keys that are stored in the cluster and accepted by every node.

use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::admin;
use quorate_resources::span::Span;

use crate::commands::ClientArgs;
use crate::escape;
use crate::failure::Failure;
use crate::render::{row, show, table, time};
use crate::response::Requests;
use quorate_operations::WithJson;

/// The subcommands for access keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create an access key and print its secret, which is shown only once. A new user needs a flag that chooses the user's
    /// rights. A user can have two keys
    Create {
        /// Name of the user: 1 to 64 letters, digits and the characters +=,.@_-
        user: String,
        /// Make the user an administrator, who may do everything, including running tasks as root on every machine
        #[arg(long, conflicts_with_all = ["read_only", "deployer", "cluster"])]
        admin: bool,
        /// Limit the user to viewing clusters. The user cannot change anything or read secrets
        #[arg(long, conflicts_with = "deployer")]
        read_only: bool,
        /// Limit the user to viewing clusters, registering task definitions, and running services and tasks that have no access to their hosts
        #[arg(long)]
        deployer: bool,
        /// Limit the user to this cluster, which owns what the user creates. Without --read-only or --deployer, the user can do everything in that cluster
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
    },
    /// List the keys: status, user, when and by whom they were made, last use and expiry
    Ls {
        /// List only the keys of this user
        #[arg(long)]
        user: Option<String>,
    },
    /// Disable a key. It can be enabled again later
    Disable {
        /// Id of the access key, which starts with AKIA
        key: String,
    },
    /// Enable a disabled key
    Enable {
        /// Id of the access key, which starts with AKIA
        key: String,
    },
    /// Set or remove the time at which a key permanently expires
    Expire {
        /// Id of the access key, which starts with AKIA
        key: String,
        /// Time from now until the key expires, such as 12h or 90d
        #[arg(long = "in", value_name = "SPAN", value_parser = seconds, required_unless_present = "never")]
        ttl_s: Option<u64>,
        /// Remove the expiry
        #[arg(long, conflicts_with = "ttl_s")]
        never: bool,
    },
    /// Delete a key permanently
    Delete {
        /// Id of the access key, which starts with AKIA
        key: String,
    },
}

pub(crate) async fn run(command: KeyCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let update = |key: String, status: &str| {
        admin::UpdateAccessKey(admin::AccessKeyRequest {
            access_key_id: key,
            status: status.to_owned(),
            ..Default::default()
        })
    };
    let answer = match command {
        KeyCommand::Create {
            user,
            admin,
            read_only,
            deployer,
            cluster,
        } => {
            let levels = [
                (admin::Access::ReadOnly, read_only),
                (admin::Access::Deployer, deployer),
                (admin::Access::Cluster, cluster.is_some()),
            ];
            let access = levels
                .into_iter()
                .find_map(|(access, is_asked)| is_asked.then_some(access));
            let made = create(&client, user, access, cluster, admin).await?;
            return show(client_args.output, &made, |made| {
                variables(made) + &connection_hint(&client)
            });
        }
        KeyCommand::Ls { user } => {
            let listed = client
                .request_json(&admin::ListAccessKeys(admin::AccessKeyRequest {
                    user_name: user.clone(),
                    ..Default::default()
                }))
                .await?;
            return show(client_args.output, &listed, |all: &admin::AccessKeyList| {
                keys_table(&all.access_keys)
            });
        }
        KeyCommand::Disable { key } => client.request_json(&update(key, "Inactive")).await?,
        KeyCommand::Enable { key } => client.request_json(&update(key, "Active")).await?,
        KeyCommand::Expire { key, ttl_s, .. } => {
            client
                .request_json(&admin::ExpireAccessKey {
                    access_key_id: key.clone(),
                    ttl_seconds: ttl_s,
                })
                .await?
        }
        KeyCommand::Delete { key } => {
            let deleted = client
                .request_json(&admin::DeleteAccessKey(admin::AccessKeyRequest {
                    access_key_id: key.clone(),
                    ..Default::default()
                }))
                .await?;
            return show(client_args.output, &deleted, |one| {
                format!("deleted {}\n", one.access_key.access_key_id)
            });
        }
    };
    show(client_args.output, &answer, |one| {
        keys_table(std::slice::from_ref(&one.access_key))
    })
}

/// Creates a key for `user`. With `access`, it first creates the user with those rights.
async fn create(
    client: &Client,
    user: String,
    access: Option<admin::Access>,
    cluster: Option<String>,
    is_administrator: bool,
) -> Result<WithJson<admin::OneAccessKey>, Failure> {
    if let Some(access) = access {
        let limited = admin::CreateLimitedUser {
            user_name: user.clone(),
            access,
            cluster,
        };
        client.request(&limited).await?;
    }
    let request = admin::AccessKeyRequest {
        user_name: Some(user),
        requires_user: !is_administrator,
        requires_administrator: is_administrator,
        ..Default::default()
    };
    Ok(client
        .request_json(&admin::CreateAccessKey(request))
        .await?)
}

fn seconds(text: &str) -> Result<u64, String> {
    text.parse::<Span>()
        .map(|span| span.duration().as_secs())
        .map_err(|_| "expected a span such as 12h or 90d".to_owned())
}

/// Shell assignments, for `eval "$(quorate key create USER)"`.
fn variables(made: &admin::OneAccessKey) -> String {
    let key = &made.access_key;
    format!(
        "# The access key of {}. Its secret is not shown again.\nexport AWS_ACCESS_KEY_ID={}\nexport AWS_SECRET_ACCESS_KEY={}\n",
        key.user_name,
        key.access_key_id,
        key.secret_access_key.as_deref().unwrap_or_default()
    )
}

/// The other settings that the key's owner needs. They are comments, so that `eval` does not redirect a shell that is already set up.
fn connection_hint(client: &Client) -> String {
    let endpoint = client.endpoint();
    let authority = if endpoint.starts_with("https://") {
        "# Unless the nodes have a publicly trusted certificate, save the output of `quorate ca show` as ca.pem, and set:\n\
         #   export AWS_CA_BUNDLE=/path/to/ca.pem\n"
    } else {
        ""
    };
    format!(
        "# On another computer, also set the address of a node and the region:\n#   export QUORATE_ENDPOINTS={}\n#   export AWS_REGION={}\n{authority}",
        escape::value(&endpoint),
        escape::value(client.region())
    )
}

/// Renders keys as a table.
fn keys_table(keys: &[admin::AccessKey]) -> String {
    let rows = keys.iter().map(|it| {
        row![
            it.access_key_id,
            it.user_name,
            it.status,
            time(it.create_date),
            it.created_by,
            time(it.last_used_date),
            time(it.expiry_date)
        ]
    });
    table(
        &["KEY", "USER", "STATUS", "CREATED", "BY", "USED", "EXPIRES"],
        rows,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::json;

    #[test]
    fn a_new_key_is_printed_for_a_shell_and_others_as_rows() {
        let key = json!({"accessKeyId": "AKIA1", "userName": "ci", "status": "Active", "createDate": 1_795_348_800.5,
            "createdBy": "arn:aws:iam::000000000000:user/root", "secretAccessKey": "s"});
        let printed = variables(&example(json!({ "accessKey": key })));
        assert!(
            printed.ends_with("\nexport AWS_ACCESS_KEY_ID=AKIA1\nexport AWS_SECRET_ACCESS_KEY=s\n")
        );
        let rows = keys_table(&[example(key)]);
        assert_eq!(
            rows,
            "KEY    USER  STATUS  CREATED               BY                                   USED  EXPIRES\n\
             AKIA1  ci    Active  2026-11-22T12:00:00Z  arn:aws:iam::000000000000:user/root  -     -\n"
        );
    }
}
