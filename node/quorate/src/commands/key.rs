//! `quorate key`: the access keys of the deployment, which every node knows.

use clap::Subcommand;
use quorate_responses::admin;
use serde_json::json;

use super::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show, table, time};

/// What can be done with access keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Make a key and print its secret, once. A new user is an administrator unless a flag limits it; a user can have two keys
    Create {
        /// 1 to 64 letters, digits and characters of +=,.@_-
        user: String,
        /// It can look at clusters, and cannot change anything or read secrets
        #[arg(long, conflicts_with = "deployer")]
        read_only: bool,
        /// It can also register task definitions and run services and tasks, without access to their hosts
        #[arg(long)]
        deployer: bool,
        /// It can act in this cluster only; alone, it can do everything there
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
    },
    /// List the keys: status, user, when and by whom they were made, last use and expiry
    Ls {
        /// Of this user only
        #[arg(long)]
        user: Option<String>,
    },
    /// Let a key sign no more; it can be enabled again
    Disable {
        /// AKIA...
        key: String,
    },
    /// Let a key sign again
    Enable {
        /// AKIA...
        key: String,
    },
    /// Let a key stop working after a time, for good
    Expire {
        /// AKIA...
        key: String,
        /// From now, such as 12h or 90d
        #[arg(long = "in", value_name = "SPAN", value_parser = seconds, required_unless_present = "never")]
        ttl_s: Option<u64>,
        /// Remove the expiry
        #[arg(long, conflicts_with = "ttl_s")]
        never: bool,
    },
    /// Delete a key for good
    Delete {
        /// AKIA...
        key: String,
    },
}

pub(crate) async fn run(command: KeyCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let status = |key: String, status: &str| json!({"accessKeyId": key, "status": status});
    let (operation, input) = match command {
        KeyCommand::Create {
            user,
            read_only,
            deployer,
            cluster,
        } => {
            let levels = [
                ("read-only", read_only),
                ("deployer", deployer),
                ("cluster", cluster.is_some()),
            ];
            let access = levels
                .into_iter()
                .find_map(|(access, is_asked)| is_asked.then_some(access));
            if access.is_some() {
                client
                    .call_quorate(
                        "CreateLimitedUser",
                        json!({"userName": user, "access": access, "cluster": cluster}),
                    )
                    .await?;
            }
            let made = client
                .call_quorate(
                    "CreateAccessKey",
                    json!({"userName": user, "requiresUser": access.is_some()}),
                )
                .await?;
            return show(client_args.output, &made, variables);
        }
        KeyCommand::Ls { user } => {
            let listed = client
                .call_quorate("ListAccessKeys", json!({ "userName": user }))
                .await?;
            return show(client_args.output, &listed, |all: &admin::AccessKeyList| {
                keys_table(&all.access_keys)
            });
        }
        KeyCommand::Disable { key } => ("UpdateAccessKey", status(key, "Inactive")),
        KeyCommand::Enable { key } => ("UpdateAccessKey", status(key, "Active")),
        KeyCommand::Expire { key, ttl_s, .. } => (
            "ExpireAccessKey",
            json!({"accessKeyId": key, "ttlSeconds": ttl_s}),
        ),
        KeyCommand::Delete { key } => ("DeleteAccessKey", json!({ "accessKeyId": key })),
    };
    let answer = client.call_quorate(operation, input).await?;
    show(client_args.output, &answer, |one: &admin::OneAccessKey| {
        if operation == "DeleteAccessKey" {
            return format!("deleted {}\n", one.access_key.access_key_id);
        }
        keys_table(std::slice::from_ref(&one.access_key))
    })
}

fn seconds(text: &str) -> Result<u64, String> {
    quorate_api::admin::parse_span(text)
        .and_then(|span| u64::try_from(span.as_secs()).ok())
        .ok_or_else(|| "expected a span such as 12h or 90d".to_owned())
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

/// Keys as rows.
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
