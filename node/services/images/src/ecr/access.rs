//! Authorizes access to repositories, for ECR's actions and for the image pulls of tasks.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::ids::ClusterName;
use quorate_core::state::Task;
use quorate_core::table::RowKey;
use quorate_core::{ArnScope, Millis, State};
pub use quorate_operations::project::UPLOADS_PREFIX;
use quorate_resources::reason::ErrorReason;
use quorate_services_base::access::{Need, Subject, each_named};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Record, Resource as _};
use quorate_services_identity::iam::task_roles::TaskRoles;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::names::{ImageName, is_known_host, is_repository_name};
use super::rows::{self, Repository};

/// The actions of a pull.
pub const PULL: [&str; 2] = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"];
/// The action that takes the place of [`PULL`] for uploaded files.
pub const READ_UPLOAD: &str = "quorate:ReadUploadedData";
const SEALED_AS: &str = "image pull";
/// The lifetime of a pull grant. Each layer's download must begin within this time.
const PULL_MS: u64 = 6 * 3_600_000;

/// The ARN of the repository with this name.
#[must_use]
pub fn repository_arn(arn_scope: &ArnScope, name: &str) -> String {
    arn::regional(arn_scope, "ecr", &format!("repository/{name}"))
}

/// An action on a repository, which need not exist.
#[must_use]
pub fn need(state: &State, arn_scope: &ArnScope, action: &str, name: &str) -> Need {
    let key = RowKey::new(Repository::KIND, name);
    let found = Record::<Repository>::at(state, &key);
    let reads_upload = name.starts_with(UPLOADS_PREFIX) && PULL.contains(&action);
    let action = if reads_upload { READ_UPLOAD } else { action };
    let policy = found
        .as_ref()
        .and_then(|it| it.data.policy.as_ref())
        .filter(|_| !reads_upload);
    Need {
        resource_policy: policy.and_then(|text| {
            let aliases = quorate_services_base::shared_rows::account_aliases::AccountAliases::of(
                state, arn_scope,
            );
            Policy::parse(&aliases.resolve_policy(text), PolicyKind::Resource).ok()
        }),
        is_absent: is_repository_name(name) && state.table().get(&key).is_none(),
        ..Need::new(action, repository_arn(arn_scope, name))
            .tagged(found.as_ref().map(|it| &it.tags))
            .owned(state, &key)
    }
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    // There is no root user who could undo a policy that denies everyone.
    let is_exempt =
        operation.name.ends_with("RepositoryPolicy") && Subject::of(cx).is_unrestricted();
    let prefix = repository_arn(cx.arn_scope, "");
    each_named(operation, input, "*", |action, text| {
        let mut need = need(
            cx.state,
            cx.arn_scope,
            &action,
            text.strip_prefix(&prefix).unwrap_or(text),
        );
        need.resource_policy.take_if(|_| is_exempt);
        match (operation.name, text) {
            ("DescribeRepositories", "*") => need.of_filtered_list(),
            _ => need,
        }
    })
}

/// The permissions needed to pull an image. An image of another registry needs none. Once the cluster has any repository,
/// repositories that do not exist yet need them too.
pub fn needs_to_pull(state: &State, arn_scope: &ArnScope, image: &str) -> Vec<Need> {
    let is_in_use = state.table().count(Repository::KIND) > 0;
    let name = ImageName::in_registry(state, arn_scope, image).or_else(|| {
        ImageName::parse(image).filter(|it| is_in_use && is_known_host(state, arn_scope, it.host))
    });
    name.iter()
        .flat_map(|name| PULL.map(|action| need(state, arn_scope, action, name.repository)))
        .collect()
}

/// Rejects a task's pull of files that another cluster uploaded. No policy can allow it.
pub fn check_upload_owner(need: &Need, cluster: &ClusterName) -> Result<(), Exception> {
    match need.owner() {
        Some(owner) if need.action == READ_UPLOAD && owner != cluster.as_str() => {
            Err(Exception::new(
                Kind::AccessDenied,
                format!(
                    "The files in {} belong to the cluster {owner}, so a task in the cluster {cluster} cannot use them.",
                    need.resource
                ),
            ))
        }
        _ => Ok(()),
    }
}

/// Lets an agent read one repository by digest.
#[derive(Serialize, Deserialize)]
pub struct PullGrant {
    /// The repository's name.
    pub repository: String,
    /// The digest of the requested image.
    pub digest: String,
    expires_at: Millis,
}

impl PullGrant {
    /// Grants the pull of a container's image, or of a volume's seed image, if the task's execution role allows it.
    pub fn of_task(roles: &TaskRoles<'_>, task: &Task, container: &str) -> Result<Self, Exception> {
        let TaskRoles {
            state,
            arn_scope,
            now,
        } = *roles;
        let image = task
            .containers
            .iter()
            .find(|it| it.name == container)
            .map(|it| &it.image)
            .or_else(|| {
                state
                    .definition(&task.definition)?
                    .spec
                    .seed_images
                    .iter()
                    .find(|it| *it == container)
            })
            .map_or("", String::as_str);
        let name = ImageName::in_registry(state, arn_scope, image).ok_or_else(|| {
            Exception::client("The image's repository or registry alias was deleted")
                .because(ErrorReason::RepositoryDeleted)
        })?;
        let mut needs = needs_to_pull(state, arn_scope, image);
        let repository = Record::<Repository>::get(state, name.repository);
        let exists = repository.is_some();
        if let Some((need, repository)) = needs.first().zip(repository) {
            check_upload_owner(need, &task.cluster)?;
            let is_left_to_role = need.action != READ_UPLOAD && roles.has_execution_role(task);
            roles.check_created_later(task, need, repository.data.created_at, is_left_to_role)?;
        }
        // The launch was authorized for uploaded files, whatever the role allows.
        needs.retain(|it| it.action != READ_UPLOAD);
        roles.check_execution_role(task, needs.into_iter())?;
        let digests = state.image_digests_of_task(task);
        let reference = digests
            .get(container)
            .map_or(name.reference, String::as_str);
        let digest = match rows::image(state, name.repository, reference) {
            Some(image) => image.key.part,
            // The registry lacks this digest, but the machine may still have the image.
            None if reference.contains(':') => reference.to_owned(),
            None if !exists => {
                return Err(rows::no_repository(name.repository, &arn_scope.account));
            }
            None => {
                return Err(Exception::client(format!(
                    "not found: the repository {} has no tag {reference}",
                    name.repository
                ))
                .because(ErrorReason::NotFound));
            }
        };
        Ok(Self {
            repository: name.repository.to_owned(),
            digest,
            expires_at: now.plus_ms(PULL_MS),
        })
    }

    /// Encrypts the grant as a token.
    #[must_use]
    pub fn seal(&self, keychain: &Keychain) -> String {
        keychain.seal_token(SEALED_AS, self)
    }

    /// Whether the token is a current one for this repository.
    #[must_use]
    pub fn allows(keychain: &Keychain, token: &str, repository: &str, now: Millis) -> bool {
        keychain
            .open_token(SEALED_AS, token)
            .is_some_and(|it: Self| it.repository == repository && now < it.expires_at)
    }
}
