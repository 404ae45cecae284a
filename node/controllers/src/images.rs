//! Applies the registry's lifecycle policies, and garbage-collects the records of unused layers and blobs. Each node then removes
//! its own files.
//!
//! The state machine rejects the deletion of a row that another row references, so a concurrent push loses nothing.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use quorate_core::restoration::{Mode, Restoration};
use quorate_core::table::BlobRevision;
use quorate_core::{Command, IdGenerator, Millis};
use quorate_resources::Resource as _;
use quorate_resources::blobs::Blob;
use quorate_services::Context;
use quorate_services::ecr::access::repository_arn;
use quorate_services::ecr::lifecycle::LifecyclePolicy;
use quorate_services::ecr::rows::{self, Image, Layer, Repository};
use quorate_services::ecr::usage::{Usage, while_unused};
use quorate_services::records::{Changes, Record};

use super::schedules::Attempt;
use super::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// How long an unused layer is retained. A push may have skipped it because it exists, and a pull or a backup may be reading it.
const UNUSED_KEPT_MS: u64 = 3_600_000;
/// The interval between passes. Images can age or become unused without any change to the table.
const AGAIN_MS: u64 = 60_000;
/// After a restore, nothing expires for this long. The state may not know the deployments that use an image.
const AFTER_RESTORE_MS: u64 = 86_400_000;
/// The maximum number of commands in one pass.
const COMMANDS_MAX: usize = 2000;
/// A pass expires no further image once it has deleted this many images and tags.
const EXPIRED_ROWS_MAX: usize = 400;
/// The principal that the audit log shows for expired images.
const PRINCIPAL: &str = "lifecycle-policy";

/// The controller that expires images and collects unused layers and blobs.
#[derive(Default)]
pub struct Images {
    /// The last collection, if it found nothing to do.
    idle: Option<IdleCollection>,
}

/// What a collection without commands was based on. Another collection finds nothing until one of these facts changes.
struct IdleCollection {
    revision: BlobRevision,
    is_trusted: bool,
    /// When the first unused layer is to be deleted.
    due_at: Option<Millis>,
}

impl Controller for Images {
    const NAME: &'static str = "images";
    const CLOCK: ClockTrust = ClockTrust::Full;
    const GATHER_MS: u64 = 10_000;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        _: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let table = cx.state.table();
        if table.count(Blob::KIND) == 0 {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let is_trusted = Restoration::of(cx.state)
            .is_none_or(|it| it.mode == Mode::Active && cx.wall.since_ms(it.at) > AFTER_RESTORE_MS);
        if is_trusted && let Some(step) = expire(cx) {
            return step;
        }
        ControllerStep {
            wake: Wake::Table,
            ..ControllerStep::periodic(self.collect_unused(cx, is_trusted), AGAIN_MS)
        }
    }
}

impl Images {
    /// The commands that collect unused layers and blobs. It reads them only if something has changed or is due.
    fn collect_unused(&mut self, cx: &Context<'_>, is_trusted: bool) -> Vec<Command> {
        let table = cx.state.table();
        let revision = table.blob_revision();
        let mut commands = Vec::new();
        if self.idle.as_ref().is_some_and(|it| {
            it.revision == revision
                && it.is_trusted == is_trusted
                && it.due_at.is_none_or(|at| cx.wall < at)
        }) {
            return commands;
        }
        let mut due_at = None;
        for repository in Record::<Repository>::list(cx.state, "").filter(|_| is_trusted) {
            for layer in rows::all::<Layer>(cx.state, repository.id()) {
                due_at = [due_at, layer.data.collect_at].into_iter().flatten().min();
                commands.extend(collect(cx, layer));
            }
        }
        let unused = table
            .resources(Blob::KIND, "")
            .filter(|row| table.referrer(&row.key).is_none());
        commands.extend(
            unused
                .filter_map(Record::<Blob>::of)
                .map(|blob| command(|changes| changes.delete(&blob))),
        );
        commands.truncate(COMMANDS_MAX);
        self.idle = commands.is_empty().then_some(IdleCollection {
            revision,
            is_trusted,
            due_at,
        });
        commands
    }
}

fn command(change: impl FnOnce(&mut Changes)) -> Command {
    let mut changes = Changes::default();
    change(&mut changes);
    changes.into_command()
}

/// Deletes expired images. It uses a single command, so that the audit log lists exactly the images that were deleted.
fn expire(cx: &Context<'_>) -> Option<ControllerStep> {
    let usage = LazyCell::new(|| Usage::of(cx));
    let (mut changes, mut attempts, mut names) = (Changes::default(), Vec::new(), BTreeSet::new());
    'repositories: for repository in Record::<Repository>::list(cx.state, "") {
        let Some(Ok(policy)) = repository
            .data
            .lifecycle_policy
            .as_deref()
            .map(LifecyclePolicy::parse)
        else {
            continue;
        };
        let name = repository.id();
        let expired = policy.expired(cx.state, name, &usage, cx.wall);
        if !expired.is_empty() {
            changes.expect(&repository);
        }
        for image in expired
            .keys()
            .filter_map(|digest| rows::get::<Image>(cx.state, name, digest.as_str()))
        {
            let tags = image.tag_names(cx.state);
            image.delete(cx.state, &mut changes);
            attempts.push(Attempt {
                role: PRINCIPAL.to_owned(),
                action: "ecr:BatchDeleteImage",
                resources: [
                    repository_arn(cx.arn_scope, name),
                    format!("{:.512}@{}", tags.join(","), image.data.digest),
                ],
                denial: None,
            });
            names.extend(
                tags.into_iter()
                    .chain([image.data.digest.to_string()])
                    .map(|reference| (name.to_owned(), reference)),
            );
            if names.len() >= EXPIRED_ROWS_MAX {
                break 'repositories;
            }
        }
    }
    (!names.is_empty()).then(|| ControllerStep {
        attempts,
        wake: Wake::Table,
        ..ControllerStep::periodic(vec![while_unused(cx.state, names, changes)], AGAIN_MS)
    })
}

/// Schedules an unused layer for deletion, cancels that if the layer is used again, or deletes the layer when it is due.
fn collect(cx: &Context<'_>, mut layer: Record<Layer>) -> Option<Command> {
    let is_used = cx.state.table().referrer(&layer.key).is_some();
    layer.data.collect_at = match (is_used, layer.data.collect_at) {
        (true, Some(_)) => None,
        (false, None) => Some(cx.now.plus_ms(UNUSED_KEPT_MS)),
        (false, Some(at)) if at <= cx.wall => {
            return Some(command(|changes| changes.delete(&layer)));
        }
        _ => return None,
    };
    Some(command(|changes| changes.put(&layer)))
}
