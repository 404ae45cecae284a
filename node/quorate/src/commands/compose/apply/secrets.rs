//! A project's secrets, configs and copied files, in Secrets Manager.

use std::collections::BTreeMap;

use quorate_client::client_token;
use quorate_responses::secrets;
use serde_json::json;

use super::{Applier, PROJECT_TAG, Result};
use crate::response::Typed;

/// Maps each secret's name to a `valueFrom` with its current version. A new value therefore changes the task definition, and a
/// rollback gets the old value.
pub(super) type References = BTreeMap<String, String>;

impl Applier<'_> {
    async fn stored_secrets(&self) -> Result<Vec<String>> {
        let prefix = self.project.secret_prefix();
        let all = self
            .list(
                "secretsmanager:ListSecrets",
                json!({"Filters": [{"Key": "name", "Values": [prefix]}]}),
                |page: secrets::ListSecretsResponse| page.secret_list,
            )
            .await?;
        Ok(all
            .iter()
            .filter(|one| {
                one.tags
                    .iter()
                    .any(|tag| tag.key == PROJECT_TAG && tag.value == self.project.name)
            })
            .map(|one| one.name.clone())
            .collect())
    }

    pub(super) async fn ensure_secrets(&mut self) -> Result<References> {
        let (stored, mut references) = (self.stored_secrets().await?, References::new());
        for (name, value) in &self.project.secrets {
            let body = |member: &str| json!({member: name, "SecretString": value, "ClientRequestToken": client_token()});
            let mut tagged = body("Name");
            tagged["Tags"] = json!([{"Key": PROJECT_TAG, "Value": self.project.name}]);
            let mut current: secrets::GetSecretValueResponse = match stored.contains(name) {
                true => {
                    self.call("secretsmanager:GetSecretValue", json!({"SecretId": name}))
                        .await?
                }
                false => {
                    self.change(
                        ("create", "secret", name),
                        "secretsmanager:CreateSecret",
                        tagged,
                    )
                    .await?
                }
            }
            .typed()?;
            if stored.contains(name) && current.secret_string != *value {
                current = self
                    .change(
                        ("update", "secret", name),
                        "secretsmanager:PutSecretValue",
                        body("SecretId"),
                    )
                    .await?
                    .typed()?;
            }
            references.insert(
                name.clone(),
                format!("{}:::{}", current.arn, current.version_id),
            );
        }
        Ok(references)
    }

    pub(super) async fn prune_secrets(&mut self) -> Result<()> {
        let wanted = &self.project.secrets;
        for name in self
            .stored_secrets()
            .await?
            .iter()
            .filter(|name| !wanted.contains_key(*name))
        {
            self.change(
                ("remove", "secret", name),
                "secretsmanager:DeleteSecret",
                json!({"SecretId": name, "ForceDeleteWithoutRecovery": true}),
            )
            .await?;
        }
        Ok(())
    }
}
