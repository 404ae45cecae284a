//! A project's secrets, configs and copied files, in Secrets Manager.

use std::collections::BTreeMap;

use quorate_client::client_token;
use serde_json::json;

use super::{Applier, PROJECT_TAG, Result};
use crate::render::text;

/// By name, the `valueFrom` of the current version. A new value therefore changes the definition, and a rollback gets the old value.
pub(super) type References = BTreeMap<String, String>;

impl Applier<'_> {
    async fn stored_secrets(&self) -> Result<Vec<String>> {
        let prefix = self.project.secret_prefix();
        let all = self
            .list(
                "secretsmanager:ListSecrets",
                json!({"Filters": [{"Key": "name", "Values": [prefix]}]}),
                "/SecretList",
            )
            .await?;
        Ok(all
            .iter()
            .filter(|one| self.is_own(&one["Tags"]))
            .map(|one| text(one, "/Name"))
            .collect())
    }

    pub(super) async fn ensure_secrets(&mut self) -> Result<References> {
        let (stored, mut references) = (self.stored_secrets().await?, References::new());
        for (name, value) in &self.project.secrets {
            let body = |member: &str| json!({member: name, "SecretString": value, "ClientRequestToken": client_token()});
            let mut tagged = body("Name");
            tagged["Tags"] = json!([{"Key": PROJECT_TAG, "Value": self.project.name}]);
            let mut current = match stored.contains(name) {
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
            };
            if stored.contains(name) && current["SecretString"] != *value {
                current = self
                    .change(
                        ("update", "secret", name),
                        "secretsmanager:PutSecretValue",
                        body("SecretId"),
                    )
                    .await?;
            }
            references.insert(
                name.clone(),
                format!(
                    "{}:::{}",
                    text(&current, "/ARN"),
                    text(&current, "/VersionId")
                ),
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
