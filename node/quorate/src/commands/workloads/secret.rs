//! `quorate secret`: Secrets Manager from the command line. Values come from standard input, so they are in no argument list.

use std::io::{self, IsTerminal as _, Read};

use clap::Subcommand;
use quorate_client::{Client, ClientError, client_token};
use quorate_operations::{WithJson, secrets};
use serde_json::json;

use crate::commands::ClientArgs;
use crate::commands::workloads::owner::Intended;
use crate::failure::{Exit, Failure};
use crate::render::show_text;
use crate::render::{row, show, table, time};
use crate::response::Requests;

/// Secrets Manager's limit.
const VALUE_MAX_BYTES: u64 = 65_536;

/// The subcommands for secrets.
#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Create or update a secret with a value from standard input. If the value is a single line, its trailing line break is removed
    Set {
        /// Name of the secret: letters, digits and the characters /_+=.@-
        name: String,
        /// The cluster that is expected to own the secret. The command stops if another cluster owns it [default: the cluster of your access key]
        #[arg(long, value_name = "CLUSTER")]
        owner: Option<String>,
    },
    /// List the secrets, without their values
    Ls,
    /// Delete a secret. For 30 days `aws secretsmanager restore-secret` can bring it back
    Rm {
        /// Name or ARN of the secret
        name: String,
        /// Delete the secret immediately, so that it cannot be restored
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn run(command: SecretCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        SecretCommand::Set { name, owner } => {
            if io::stdin().is_terminal() {
                return Err(Failure::new(
                    Exit::Usage,
                    "the value is read from standard input, which is a terminal",
                )
                .next(format!(
                    "pipe it in, or redirect a file: quorate secret set {name} < FILE"
                )));
            }
            let value = read_value(io::stdin())?;
            Intended::Owner(owner.as_deref())
                .check_secret(&client, &name)
                .await?;
            let answer = set(&client, &name, &value).await?;
            show(client_args.output, &answer, |answer| {
                format!("{}\n", answer.arn)
            })
        }
        SecretCommand::Ls => {
            let secret_list = client.all_pages(secrets::ListSecrets::default()).await?;
            show_text(
                client_args.output,
                &json!({"SecretList": secret_list}),
                &secrets_table(&secrets::ListSecretsResponse {
                    secret_list,
                    next_token: None,
                }),
            )
        }
        SecretCommand::Rm { name, force } => {
            let body = secrets::DeleteSecret {
                secret_id: name.clone(),
                force_delete_without_recovery: force,
            };
            let answer = client.request_json(&body).await?;
            show(
                client_args.output,
                &answer,
                |answer: &secrets::DeleteSecretResponse| format!("deleted {}\n", answer.name),
            )
        }
    }
}

fn read_value(input: impl Read) -> Result<String, Failure> {
    let refuse = |what: String| Failure::new(Exit::Usage, what);
    let mut bytes = Vec::new();
    input.take(VALUE_MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > VALUE_MAX_BYTES {
        return Err(refuse(format!(
            "a value can have at most {VALUE_MAX_BYTES} bytes"
        )));
    }
    let value = String::from_utf8(bytes).map_err(|_| {
        refuse("the value is not UTF-8 text".to_owned())
            .next("use `aws secretsmanager create-secret --secret-binary`")
    })?;
    let mut lines = value.lines();
    match (lines.next(), lines.next()) {
        (None | Some(""), None) => Err(refuse("standard input is empty".to_owned())),
        (Some(line), None) => Ok(line.to_owned()),
        _ => Ok(value),
    }
}

/// One version of a secret.
pub(crate) struct Version {
    arn: String,
    id: String,
}

impl Version {
    pub(crate) fn of(stored: secrets::GetSecretValueResponse) -> Self {
        Self {
            arn: stored.arn,
            id: stored.version_id,
        }
    }

    /// The `valueFrom` that names this version.
    pub(crate) fn reference(&self) -> String {
        format!("{}:::{}", self.arn, self.id)
    }
}

pub(crate) async fn create(
    client: &Client,
    name: &str,
    value: &str,
    tags: Vec<secrets::Tag>,
) -> Result<WithJson<Version>, ClientError> {
    let request = secrets::CreateSecret {
        name: name.to_owned(),
        secret_string: value.to_owned(),
        client_request_token: client_token(),
        tags: tags.clone(),
    };
    let WithJson { json, value } = client.request_json(&request).await?;
    Ok(WithJson {
        json,
        value: Version {
            arn: value.arn,
            id: value.version_id,
        },
    })
}

/// Gives an existing secret a new value.
pub(crate) async fn put(
    client: &Client,
    name: &str,
    value: &str,
) -> Result<WithJson<Version>, ClientError> {
    let request = secrets::PutSecretValue {
        secret_id: name.to_owned(),
        secret_string: value.to_owned(),
        client_request_token: client_token(),
    };
    let WithJson { json, value } = client.request_json(&request).await?;
    Ok(WithJson {
        json,
        value: Version {
            arn: value.arn,
            id: value.version_id,
        },
    })
}

async fn set(client: &Client, name: &str, value: &str) -> Result<WithJson<Version>, ClientError> {
    match put(client, name, value).await {
        Err(ClientError::Exception { code, .. }) if code == "ResourceNotFoundException" => {
            create(client, name, value, Vec::new()).await
        }
        // The secret is scheduled for deletion.
        Err(ClientError::Exception { code, .. }) if code == "InvalidRequestException" => {
            client
                .request(&secrets::RestoreSecret {
                    secret_id: name.to_owned(),
                })
                .await?;
            put(client, name, value).await
        }
        answer => answer,
    }
}

fn secrets_table(answer: &secrets::ListSecretsResponse) -> String {
    let row = |secret: &WithJson<secrets::SecretListEntry>| {
        row![secret.name, time(secret.last_changed_date), secret.arn,]
    };
    table(
        &["NAME", "CHANGED", "ARN"],
        answer.secret_list.iter().map(row),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_loses_its_line_break_and_a_file_stays_whole() {
        let read = |bytes: &[u8]| read_value(bytes).map_err(|failure| failure.code);
        assert_eq!(read(b" pw \r\n"), Ok(" pw ".to_owned()));
        assert_eq!(read(b"a\nb\n"), Ok("a\nb\n".to_owned()));
        assert_eq!(
            [read(b"\n"), read(b"\xff"), read(&vec![b'a'; 65_537])],
            [Err(2), Err(2), Err(2)]
        );
    }
}
