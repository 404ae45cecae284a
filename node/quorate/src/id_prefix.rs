//! Completes a unique prefix of a task's or an instance's id. The API takes whole ids only.

use quorate_client::Client;
use quorate_operations::ecs;

use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;

/// The minimum length of a prefix. A shorter text is likely a typo or the name of a service, such as `db`.
const DIGITS_MIN: usize = 4;
/// The candidates that the error for an ambiguous prefix lists.
const CANDIDATES_SHOWN: usize = 5;

/// The kind of resource that an id identifies.
#[derive(Clone, Copy)]
pub(crate) enum IdKind {
    Task,
    Instance,
}

impl IdKind {
    /// Whether `text` is the start of an id, and not a whole one.
    pub(crate) fn is_prefix(self, text: &str) -> bool {
        let (digits, length) = match self {
            Self::Task => (text, 32),
            Self::Instance => (without_scheme(text), 17),
        };
        (DIGITS_MIN..length).contains(&digits.len())
            && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Expands the prefixes among `texts` to full ids. A prefix without a match is returned unchanged, and the API rejects it.
    pub(crate) async fn complete(
        self,
        client: &Client,
        cluster: &str,
        texts: &[String],
    ) -> Result<Vec<String>, Failure> {
        if !texts.iter().any(|text| self.is_prefix(text)) {
            return Ok(texts.to_vec());
        }
        let ids = self.ids(client, cluster).await?;
        texts
            .iter()
            .map(|text| {
                if self.is_prefix(text) {
                    unique(text, &ids)
                } else {
                    Ok(text.clone())
                }
            })
            .collect()
    }

    pub(crate) async fn complete_one(
        self,
        client: &Client,
        cluster: &str,
        text: &str,
    ) -> Result<String, Failure> {
        Ok(self
            .complete(client, cluster, &[text.to_owned()])
            .await?
            .remove(0))
    }

    async fn ids(self, client: &Client, cluster: &str) -> Result<Vec<String>, Failure> {
        let tasks = |status: &str| {
            client.all_pages(ecs::ListTasks {
                cluster: cluster.to_owned(),
                desired_status: status.to_owned(),
                ..Default::default()
            })
        };
        let arns = match self {
            Self::Task => [tasks("RUNNING").await?, tasks("STOPPED").await?].concat(),
            Self::Instance => {
                client
                    .all_pages(ecs::ListContainerInstances {
                        cluster: cluster.to_owned(),
                        ..Default::default()
                    })
                    .await?
            }
        };
        let mut ids = Vec::from_iter(arns.iter().map(|arn| short(arn).to_owned()));
        // A task that stops between the two calls is in both lists.
        ids.sort();
        ids.dedup();
        Ok(ids)
    }
}

fn without_scheme(id: &str) -> &str {
    id.strip_prefix("mi-").unwrap_or(id)
}

fn unique(prefix: &str, ids: &[String]) -> Result<String, Failure> {
    let matching: Vec<&str> = ids
        .iter()
        .map(String::as_str)
        .filter(|id| without_scheme(id).starts_with(without_scheme(prefix)))
        .collect();
    match matching.as_slice() {
        [] => Ok(prefix.to_owned()),
        [id] => Ok((*id).to_owned()),
        many => {
            let shown = many[..many.len().min(CANDIDATES_SHOWN)].join(", ");
            Err(Failure::new(
                Exit::Usage,
                format!(
                    "{prefix} is the start of {} ids, such as {shown}",
                    many.len()
                ),
            )
            .next("give a longer prefix of the id"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unique_prefix_is_completed() {
        let ids = ["mi-0a1", "mi-0b2"].map(str::to_owned);
        let completed = |prefix| unique(prefix, &ids).map_err(|failure| failure.code);
        assert_eq!(
            [completed("0a"), completed("mi-0a")],
            [Ok("mi-0a1".to_owned()), Ok("mi-0a1".to_owned())]
        );
        assert_eq!(completed("f"), Ok("f".to_owned()));
        assert_eq!(completed("0"), Err(2));
        assert!(
            !IdKind::Task.is_prefix("")
                && !IdKind::Task.is_prefix("db")
                && !IdKind::Task.is_prefix(&"a".repeat(32))
        );
    }
}
