//! The permissions for what a task definition refers to: its family, secrets, images, uploaded files and log groups.
//!
//! An execution role takes the caller's place for secrets and images, and is checked when the task starts. It does not take that
//! place for uploaded files, or for what a caller with a home cluster would get from another cluster. For such a caller, a
//! resource without an owner is left to the role only if the role is the cluster's own, or the cluster already uses the resource.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_core::documents::definition::privileges::role_key;
use quorate_core::monitoring::LOG_GROUP;
use quorate_core::state::RegisteredDefinition;
use quorate_core::table::RowKey;
use quorate_services_base::access::Need;
use quorate_services_base::context::Context;
use quorate_services_base::ownership::{
    clusters_using, deployed, home_cluster, in_family, is_foreign,
};
use quorate_services_identity::task_secrets::needs_at_launch;
use quorate_services_images::ecr::access::{
    READ_UPLOAD, UPLOADS_PREFIX, check_upload_owner, needs_to_pull,
};

use super::RequestedLaunch;

fn secrets_of(cx: &Context<'_>, definition: &RegisteredDefinition) -> Vec<Need> {
    let containers = definition.features().containers.iter();
    containers
        .flat_map(|it| &it.secrets)
        .flat_map(|it| needs_at_launch(cx.state, cx.arn_scope, it))
        .collect()
}

fn images_of(cx: &Context<'_>, definition: &RegisteredDefinition) -> Vec<Need> {
    definition
        .spec
        .images()
        .flat_map(|it| needs_to_pull(cx.state, cx.arn_scope, it))
        .collect()
}

impl RequestedLaunch<'_> {
    /// Removes the needs for which the execution role takes the caller's place. `used_by` gives a definition's needs of the same kind.
    fn leave_to_role(
        &self,
        cx: &Context<'_>,
        needs: &mut Vec<Need>,
        used_by: fn(&Context<'_>, &RegisteredDefinition) -> Vec<Need>,
    ) {
        let Some(role) = self.execution_role(cx) else {
            return;
        };
        let is_own = |key: &RowKey| cx.state.table().owner(key) == Some(self.cluster);
        let is_trusted = home_cluster(cx).is_none() || is_own(&role.key);
        needs.retain(|it| is_foreign(cx, it) || it.owner().is_none() && !is_trusted);
        if needs.is_empty() {
            return;
        }
        for (_, definition) in deployed(cx.state).filter(|it| it.0 == self.cluster) {
            // With the cluster's own role, a service can name a resource that it cannot read.
            let named = definition.features().roles.execution.as_ref();
            if named.is_none_or(|it| !is_own(&role_key(it))) {
                for used in used_by(cx, definition) {
                    needs.retain(|it| it.owner().is_some() || it.resource != used.resource);
                }
            }
        }
    }

    pub(super) fn secrets(&self, cx: &Context<'_>) -> Vec<Need> {
        let mut needs = secrets_of(cx, self.definition);
        self.leave_to_role(cx, &mut needs, secrets_of);
        needs
    }

    pub(super) fn images(&self, cx: &Context<'_>) -> Vec<Need> {
        let mut needs = Vec::new();
        let mut uploads = Vec::new();
        for image in self.definition.spec.images() {
            for mut need in needs_to_pull(cx.state, cx.arn_scope, image) {
                if need.action != READ_UPLOAD {
                    // A launch creates no repository, so a missing repository would not become the caller's.
                    need.is_absent = false;
                    needs.push(need);
                } else if !self.has_upload(cx, image, &need) {
                    uploads.push(need);
                }
            }
        }
        self.leave_to_role(cx, &mut needs, images_of);
        needs.extend(uploads);
        needs
    }

    /// Whether uploaded files are the cluster's own. Files without an owner are, if one of its services has them. A plan names
    /// files before they are uploaded, and those are checked when the task starts.
    fn has_upload(&self, cx: &Context<'_>, image: &String, need: &Need) -> bool {
        match need.owner() {
            Some(owner) => owner == self.cluster.as_str(),
            None if need.is_absent => home_cluster(cx).as_ref() == Some(self.cluster),
            None => clusters_using(cx.state, |it| it.spec.seed_images.contains(image))
                .contains(self.cluster),
        }
    }

    pub(super) fn check_uploads(&self, cx: &Context<'_>) -> Result<(), Exception> {
        let images = self.definition.spec.images();
        images
            .filter(|it| it.contains(UPLOADS_PREFIX))
            .flat_map(|it| needs_to_pull(cx.state, cx.arn_scope, it))
            .try_for_each(|need| check_upload_owner(&need, self.cluster))
    }

    /// Running a revision reveals its content, and writes to its log groups.
    pub(super) fn foreign_family_and_logs(&self, cx: &Context<'_>) -> Vec<Need> {
        let id = &self.definition.id;
        let to_read = Need::new("ecs:DescribeTaskDefinition", cx.arn_scope.definition(id));
        let containers = self.definition.features().containers.iter();
        let logs = containers.filter_map(|it| it.awslogs.as_ref()).map(|log| {
            let streams = arn::regional(
                cx.arn_scope,
                "logs",
                &format!("log-group:{}:log-stream:*", log.group),
            );
            Need::new("logs:PutLogEvents", streams)
                .owned(cx.state, &RowKey::new(LOG_GROUP, &log.group))
        });
        logs.chain([in_family(cx.state, &id.family, to_read)])
            .filter(|it| is_foreign(cx, it))
            .collect()
    }
}
