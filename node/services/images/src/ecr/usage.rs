//! What uses each image: tasks, services and their rollback targets and hooks, schedules and rules.
//!
//! An image's host is not compared, because a machine may reach this registry under a name that the cluster does not know.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::arn::DefinitionReference;
use quorate_core::image_use::{UnusedImages, for_each_use};
use quorate_core::state::RegisteredDefinition;
use quorate_core::table::RowKey;
use quorate_core::{Command, State};
use quorate_resources::events::Target;
use quorate_services_automation::automation::runs::Run;
use quorate_services_automation::events::rules::Rule;
use quorate_services_automation::scheduler::schedules::Schedule;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};

use super::names::ImageName;
use super::rows::{self, Image};

/// The maximum number of users that are listed for one image.
const USERS_MAX: usize = 20;

/// The users of all images.
#[derive(Default)]
pub struct Usage {
    users: BTreeMap<RowKey, BTreeSet<String>>,
    /// A schedule or a rule cannot be read, and may use any image.
    is_incomplete: bool,
}

impl Usage {
    /// Reads every task, service, schedule and rule.
    #[must_use]
    pub fn of(cx: &Context<'_>) -> Self {
        let (mut usage, state) = (Self::default(), cx.state);
        for_each_use(state, |image, digest, user| {
            usage.add(state, image, digest, user);
        });
        usage.add_targets(cx, "schedule", |it: Schedule| vec![it.settings.target]);
        usage.add_targets(cx, "rule", |it: Rule| it.targets);
        usage.add_targets(cx, "run", |it: Run| {
            it.invocation.into_iter().map(|it| it.target).collect()
        });
        usage
    }

    /// Whether anything may use the image.
    #[must_use]
    pub fn protects(&self, image: &Record<Image>) -> bool {
        self.is_incomplete || self.users.contains_key(&image.key)
    }

    pub(super) fn users(&self, image: &Record<Image>) -> impl Iterator<Item = &String> {
        self.users.get(&image.key).into_iter().flatten()
    }

    /// Records a user of the image that the name resolves to now, and of the digest that it resolved to at the pull.
    fn add(&mut self, state: &State, image: &str, digest: Option<&String>, user: &str) {
        let Some(name) = ImageName::parse(image) else {
            return;
        };
        for image in digest
            .map(String::as_str)
            .into_iter()
            .chain([name.reference])
            .filter_map(|it| rows::image(state, name.repository, it))
        {
            let users = self.users.entry(image.key).or_default();
            if users.len() < USERS_MAX {
                users.insert(user.to_owned());
            }
        }
    }

    fn add_definition(
        &mut self,
        state: &State,
        definition: Option<&RegisteredDefinition>,
        user: &str,
    ) {
        for image in definition.iter().flat_map(|it| it.spec.images()) {
            self.add(state, image, None, user);
        }
    }

    fn add_targets<T: Resource>(
        &mut self,
        cx: &Context<'_>,
        kind: &str,
        targets: impl Fn(T) -> Vec<Target>,
    ) {
        for row in cx.state.table().resources(T::KIND, "") {
            let targets = row.read().map(&targets);
            self.is_incomplete |= targets.is_none();
            for ecs in targets.into_iter().flatten().filter_map(|it| {
                quorate_services_automation::automation::universal::launched_by(it).ecs_parameters
            }) {
                let definition = match cx.arn_scope.parse_definition(&ecs.task_definition_arn) {
                    Ok(DefinitionReference::Newest(family)) => cx.state.newest_definition(&family),
                    Ok(DefinitionReference::Exact(id)) => cx.state.definition(&id),
                    Err(_) => None,
                };
                self.add_definition(cx.state, definition, &format!("{kind} {}", row.key.id));
            }
        }
    }
}

/// Makes `changes` conditional on none of these images having gained a user since `state`. Each image is a repository with a tag or digest.
#[must_use]
pub fn while_unused(
    state: &State,
    images: BTreeSet<(String, String)>,
    mut changes: Changes,
) -> Command {
    changes.expect_untouched(
        state,
        quorate_services_automation::automation::targets_key(),
    );
    Command::Atomic(vec![
        changes.into_command(),
        Command::ExpectUnusedImages(Box::new(UnusedImages::new(state, images))),
    ])
}
