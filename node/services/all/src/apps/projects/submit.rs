//! PlanProject and ApplyProject. Both turn a submission into the project's next version and rehearse it. ApplyProject also stores it.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::ids::ClusterName;
use quorate_core::restoration::Restoration;
use quorate_core::table::RowKey;
use quorate_operations::project::{
    Action, Plan, RISKS_NOT_ACCEPTED, Specification, Status, Submission, Version,
};
use quorate_services_base::access::{Author, Need, check, on_cluster};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::ownership;
use quorate_services_base::records::{Changes, Record, Resource as _, object};
use quorate_services_base::request::{check_size, error};
use quorate_services_ecs::ecs::clusters;
use quorate_services_images::ecr::names::amazon_host;

use super::directories::{self, Seeds};
use super::pass::{Pass, Stop};
use super::row::{History, Project, Work, history};
use super::selection::{self, add_unselected, select};
use super::{checkouts, describe, images, invalid, network, uploads, validate};

/// The number of versions that are kept, in addition to the last version that was applied to all services.
const VERSIONS_KEPT: usize = 5;
const PROJECTS_MAX: usize = 1000;
/// With a specification or the steps of a pass, the row must fit into one proposal.
const ROW_BYTES_MAX: usize = 300 << 10;

/// The project with this name, from its row or else from the VPC that an earlier release created.
fn find(cx: &Context<'_>, name: &str) -> Option<Project> {
    cx.state
        .table()
        .read(name)
        .or_else(|| network::projects_of_vpcs(cx.state, Some(name)).next())
}

/// The cluster that a request concerns. `given` is empty if the request names none.
fn cluster_of(cx: &Context<'_>, name: &str, given: &str) -> ClusterName {
    let named = cx
        .arn_scope
        .parse_cluster(given)
        .ok()
        .filter(|_| !given.is_empty());
    let of_project = || {
        find(cx, name)
            .map(|it| it.cluster)
            .filter(|it| describe::may_see(cx, it))
    };
    named
        .or_else(of_project)
        .or_else(|| ownership::home_cluster(cx))
        .unwrap_or_else(ClusterName::default_cluster)
}

pub(crate) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    name: &str,
    cluster: &str,
) -> Vec<Need> {
    let need = |cluster: &ClusterName| on_cluster(cx, &operation.action(), cluster);
    // A listing shows the clusters that the caller may see, so one such cluster is enough.
    let lists_all = operation.name == "DescribeProjects" && cluster.is_empty();
    let visible = cx
        .state
        .clusters()
        .find(|it| lists_all && describe::may_see(cx, &it.name));
    vec![visible.map_or_else(|| need(&cluster_of(cx, name, cluster)), |it| need(&it.name))]
}

pub(crate) fn plan(cx: &Context<'_>, submission: Submission) -> Result<Plan, Exception> {
    match Draft::open(cx, &submission)? {
        Some(mut draft) => draft.rehearse(cx, &submission, false),
        None => Ok(Plan::default()),
    }
}

pub(crate) fn apply(
    cx: &Context<'_>,
    submission: Submission,
    changes: &mut Changes,
) -> Result<Plan, Exception> {
    let Some(mut draft) = Draft::open(cx, &submission)? else {
        return Ok(Plan::default());
    };
    let plan = draft.rehearse(cx, &submission, true)?;
    if !plan.risks.is_empty() && !submission.accept_risks {
        return Err(error(
            RISKS_NOT_ACCEPTED,
            format!(
                "Nothing was deployed, because this could lose data or leave a service unreachable: {}",
                plan.risks.join(" ")
            ),
        ));
    }
    draft.store(changes);
    // The response is kept in the state for retries, so it leaves out the lists that PlanProject returns.
    Ok(Plan {
        cluster: plan.cluster,
        version: plan.version,
        ..Plan::default()
    })
}

/// A project with the version that is being submitted.
struct Draft {
    record: Record<Project>,
    history: History,
}

impl Draft {
    /// Reads or creates the project. Returns `None` for a `down` of a project that does not exist.
    fn open(cx: &Context<'_>, submission: &Submission) -> Result<Option<Self>, Exception> {
        let Submission {
            name,
            written_name,
            action,
            ..
        } = submission;
        validate::names(name, written_name)?;
        check_members(submission)?;
        clusters::named(cx, submission.cluster.as_deref())?;
        let cluster = cluster_of(cx, name, submission.cluster.as_deref().unwrap_or_default());
        let stored = Record::<Project>::try_at(cx.state, &RowKey::new(Project::KIND, name))?;
        let mut record = match stored {
            Some(record) => record,
            None if cx.state.table().count(Project::KIND) >= PROJECTS_MAX
                && *action == Action::Up =>
            {
                return Err(invalid(format!(
                    "There are {PROJECTS_MAX} projects, which is the limit. A project counts until 30 days after its services and volumes were removed."
                )));
            }
            None => match find(cx, name) {
                None if *action == Action::Down => return Ok(None),
                found => Record::new(
                    name,
                    adopted(
                        cx,
                        found.unwrap_or_else(|| Project::new(name, written_name, cluster.clone())),
                    ),
                ),
            },
        };
        let project = &mut record.data;
        if project.cluster != cluster {
            move_to(cx, project, cluster, *action)?;
        }
        check_cluster_is_meant(cx, project, submission)?;
        let is_vacant = project.is_down() && project.volumes.is_empty();
        if project.written_name.is_empty() || is_vacant {
            project.written_name.clone_from(if written_name.is_empty() {
                name
            } else {
                written_name
            });
        } else if !written_name.is_empty() && project.written_name != *written_name {
            return match action {
                Action::Down => Ok(None),
                _ => Err(invalid(format!(
                    "The project {} exists, and the project {written_name} would get the same resource names. Choose another --project-name.",
                    project.written_name
                ))),
            };
        }
        if is_vacant {
            project.checkouts.clear();
        }
        if *action != Action::Down {
            clusters::active(cx, &project.cluster)?;
        }
        project.record_volumes(cx.state);
        Ok(Some(Self {
            history: history(cx.state, &record),
            record,
        }))
    }

    /// Adds the submission as the newest version, and makes its plan. `is_uploaded` says whether all uploads must be present.
    fn rehearse(
        &mut self,
        cx: &Context<'_>,
        submission: &Submission,
        is_uploaded: bool,
    ) -> Result<Plan, Exception> {
        let (version, mut specification, seeds) = self.next_version(cx, submission)?;
        check_uploads(cx, submission, &mut specification, &seeds, is_uploaded)?;
        let names = specification.services.iter().map(|it| it.name.clone());
        let restarts = names
            .filter(|it| submission.recreates(it) || self.record.data.work.restarts.contains(it))
            .collect();
        let was_applying = self.record.data.is_applying();
        let previous = self.record.data.versions.first().cloned();
        let is_repeated = self.add(version, specification);
        let is_in_progress = is_repeated && was_applying;
        self.record.data.work = Work {
            author: Author::of(cx).as_ref().map(object),
            restoration: Restoration::of(cx.state).map(|it| it.id),
            table_revision: cx.state.table().revision(),
            reset: submission.reset || is_in_progress && self.record.data.work.reset,
            delete_volumes: submission.delete_volumes.clone(),
            refilled: seeds.refilled,
            restarts,
            ..Work::default()
        };
        let mut pass = Pass::new(cx, self.record.data.clone(), &self.history)
            .expect("the version was just added");
        pass.record_completed_jobs();
        pass.check_shared_directories()?;
        let mut risks = Vec::from_iter(pass.risks(submission.remove_orphans)?);
        risks.extend(pass.second_writers(submission.specification.as_ref()));
        let new_volumes = pass.new_volumes();
        pass.note_unsent_directories();
        pass.note_partial_rollback();
        let lists_cleanup = !is_in_progress || submission.action == Action::Down;
        if let Err(Stop::Failed(error)) = pass
            .rehearse()
            .and_then(|()| if lists_cleanup { pass.clean() } else { Ok(()) })
        {
            return Err(error);
        }
        let plan = Plan {
            cluster: pass.project.cluster.to_string(),
            version: pass.project.versions[0].number,
            endpoints: describe::endpoints(cx.state, &pass.project, pass.specification),
            changes: pass.changes,
            drift: pass.drift,
            autoscaled: pass.autoscaled,
            uploads: seeds.missing,
            risks,
            new_volumes,
        };
        let project = &mut self.record.data;
        if is_repeated && plan.changes.is_empty() && project.work.restarts.is_empty() {
            keep_submitter(&mut project.versions[0], previous);
        }
        if submission.action == Action::Up {
            checkouts::record(cx, project, pass.specification);
            pass.project.checkouts.clone_from(&project.checkouts);
            check_size(
                "The project's record of its services, volumes and variables",
                &pass.project,
                ROW_BYTES_MAX,
            )?;
        }

        Ok(plan)
    }

    fn next_version(
        &self,
        cx: &Context<'_>,
        submission: &Submission,
    ) -> Result<(Version, Specification, Seeds), Exception> {
        let project = &self.record.data;
        let mut version = Version {
            number: project.versions.first().map_or(1, |it| it.number + 1),
            action: submission.action,
            submitted_by: cx.caller.arn.clone(),
            submitted_at: cx.now.as_epoch_seconds(),
            ..Version::default()
        };
        let mut specification = submission.specification.clone().unwrap_or_default();
        match submission.action {
            Action::Up => {
                validate::size(&specification)?;
                validate::services(cx, project, &specification)?;
                if submission.only.is_empty() {
                    validate::profiles(cx, project, &specification)?;
                }
            }
            Action::Rollback => {
                let (target, stored) = self.rollback_target(submission.to_version)?;
                specification = stored.clone();
                version.restores = Some(target.number);
                version.only = selection::restorable(project, target, stored);
            }
            Action::Down => {
                if let Some(name) = submission
                    .delete_volumes
                    .iter()
                    .find(|it| !project.volumes.contains_key(*it))
                {
                    return Err(invalid(format!(
                        "The project {} has no volume {name:.255}.",
                        project.name
                    )));
                }
            }
        }
        let mut seeds = directories::resolve(cx.state, project, &self.history, &mut specification);
        if !submission.only.is_empty() {
            version.only = select(&mut specification, &submission.only, &seeds)?;
            if let Some((_, base)) = project.applied_versions(&self.history).next() {
                add_unselected(base.clone(), &mut specification);
            }
            directories::resolve(cx.state, project, &self.history, &mut specification);
            validate::size(&specification)?;
        }
        if !version.only.is_empty() {
            selection::limit_seeds(&specification, &version.only, &mut seeds);
        }
        if cx.state.is_migrated() {
            images::label(
                cx,
                project,
                &self.history,
                (submission, &version),
                &mut specification,
            );
            check_size(
                "The project's specification",
                &specification,
                validate::LABELLED_BYTES_MAX,
            )?;
        }
        validate::uniqueness(&specification)?;
        version.origin = specification.origin.clone();
        Ok((version, specification, seeds))
    }

    fn rollback_target(
        &self,
        number: Option<u64>,
    ) -> Result<(&Version, &Specification), Exception> {
        let project = &self.record.data;
        // `down` deletes the secrets and files of all earlier versions.
        let down = project.versions.iter().find(|it| it.action == Action::Down);
        let usable = Vec::from_iter(
            project
                .applied_versions(&self.history)
                .filter(|(it, _)| down.is_none_or(|down| it.number > down.number)),
        );
        let found = usable.iter().find(|(it, _)| {
            number.map_or(it.number != project.versions[0].number, |number| {
                it.number == number
            })
        });
        found.copied().ok_or_else(|| {
            let numbers = Vec::from_iter(usable.iter().map(|(it, _)| it.number.to_string())).join(", ");
            invalid(match number.filter(|_| !usable.is_empty()) {
                Some(number) => format!("The project {} cannot be rolled back to version {number}. These applied versions are kept: {numbers}.", project.name),
                None if down.is_some() => format!("The project {} has no earlier version to roll back to. Versions from before `quorate down` cannot be restored. Deploy with `quorate up`.", project.name),
                None => format!("The project {} has no earlier version to roll back to.", project.name),
            })
        })
    }

    /// Makes `version` the newest version. A repetition of the newest version keeps its number, so that it displaces no version
    /// that a rollback could need. Returns whether it is a repetition.
    fn add(&mut self, mut version: Version, specification: Specification) -> bool {
        let project = &mut self.record.data;
        let has_same_content = |old: &Specification| {
            let has_same_seed = |(name, it): (&String, &quorate_operations::project::Directory)| {
                it.image.is_none()
                    || old
                        .directories
                        .get(name)
                        .is_some_and(|old| old.image == it.image)
            };
            (&old.services, &old.networks) == (&specification.services, &specification.networks)
                && specification.directories.iter().all(has_same_seed)
        };
        let uncertain = selection::uncertain(project, &self.history, &version, &specification);
        let is_repeated = project.versions.first().is_some_and(|it| {
            (it.action, &it.only) == (version.action, &version.only)
                && self.history.get(&it.number).is_some_and(has_same_content)
        });
        if is_repeated {
            version.number = project.versions.remove(0).number;
        } else if project.is_applying() {
            project.versions[0].status = Status::Superseded;
        }
        project.uncertain.insert(version.number, uncertain);
        project.uncertain.retain(|_, names| !names.is_empty());
        self.history.insert(version.number, specification);
        project.versions.insert(0, version);
        is_repeated
    }

    fn store(mut self, changes: &mut Changes) {
        let project = &mut self.record.data;
        let baseline = project
            .versions
            .iter()
            .find(|it| project.is_baseline(it))
            .map(|it| it.number);
        let kept = BTreeSet::from_iter(
            project
                .versions
                .iter()
                .take(VERSIONS_KEPT)
                .map(|it| it.number)
                .chain(baseline),
        );
        project.versions.retain(|it| kept.contains(&it.number));
        project.applied.retain(|it| kept.contains(it));
        project.uncertain.retain(|it, _| kept.contains(it));
        self.record.expires_at = None;
        changes.put(&self.record);
        for number in self.history.keys().filter(|it| !kept.contains(it)) {
            changes.delete_part(&self.record, &number.to_string());
        }
        if let Some((number, specification)) = self.history.last_key_value() {
            changes.put_part(&self.record, &number.to_string(), specification);
        }
    }
}

/// A repetition that changes nothing does not take the credit for an applied version.
fn keep_submitter(version: &mut Version, previous: Option<Version>) {
    if let Some(it) = previous.filter(|it| it.status == Status::Applied) {
        (version.origin, version.submitted_by, version.submitted_at) =
            (it.origin, it.submitted_by, it.submitted_at);
    }
}

/// Checks that the cluster has the uploads. A plan may come before the uploads, and gets a placeholder for each missing seed.
fn check_uploads(
    cx: &Context<'_>,
    submission: &Submission,
    specification: &mut Specification,
    seeds: &Seeds,
    is_uploaded: bool,
) -> Result<(), Exception> {
    let missing = || {
        seeds
            .missing
            .first()
            .map(|it| format!("the content of the volume {it}"))
            .or_else(|| validate::missing_upload(cx, &submission.name, specification))
    };
    if let Some(what) = (is_uploaded || submission.action == Action::Rollback)
        .then(missing)
        .flatten()
    {
        return Err(invalid(format!(
            "This version needs {what:.500}, which the cluster does not have. Run `quorate up` with the version's files."
        )));
    }
    let placeholder = format!(
        "{}/{}@sha256:{:064}",
        amazon_host(cx.arn_scope),
        uploads::files_repository(&submission.name),
        0
    );
    for (_, directory) in specification
        .directories
        .iter_mut()
        .filter(|it| seeds.missing.contains(it.0))
    {
        directory.image = Some(placeholder.clone());
    }
    Ok(())
}

/// Refuses the members that have no effect with the submission's action.
fn check_members(submission: &Submission) -> Result<(), Exception> {
    let members = [
        (
            "specification",
            submission.specification.is_some(),
            Action::Up,
        ),
        ("only", !submission.only.is_empty(), Action::Up),
        ("pulls", !submission.pulls.is_empty(), Action::Up),
        (
            "toVersion",
            submission.to_version.is_some(),
            Action::Rollback,
        ),
        (
            "deleteVolumes",
            !submission.delete_volumes.is_empty(),
            Action::Down,
        ),
    ];
    match members
        .iter()
        .find(|(_, is_set, action)| *is_set && *action != submission.action)
    {
        Some((member, ..)) => Err(invalid(format!(
            "The member {member} cannot be used with this action."
        ))),
        None => Ok(()),
    }
}

/// Completes a project that has no row with what an earlier release has left in the cluster.
fn adopted(cx: &Context<'_>, mut project: Project) -> Project {
    project.adopt_volumes(cx.state);
    project.without_breaker = project
        .services(cx.state)
        .filter(|it| !it.spec.breaker.enabled)
        .map(|it| it.key.name.to_string())
        .collect();
    project
}

/// A team must not receive someone else's application and secrets just because it has used the project's name first.
fn check_cluster_is_meant(
    cx: &Context<'_>,
    project: &Project,
    submission: &Submission,
) -> Result<(), Exception> {
    let Project { name, cluster, .. } = project;
    let is_default =
        *cluster == ownership::home_cluster(cx).unwrap_or_else(ClusterName::default_cluster);
    let is_known = project
        .versions
        .iter()
        .any(|it| it.submitted_by == cx.caller.arn && it.action == Action::Up);
    if submission.action != Action::Up
        || submission.cluster.is_some()
        || is_default
        || is_known
        || project.versions.is_empty()
    {
        return Ok(());
    }
    Err(invalid(format!(
        "Someone else has deployed a project named {name} to the cluster {cluster}. If that is your project, add --cluster {cluster}. Otherwise choose another --project-name."
    )))
}

/// Moves a project that is down to another cluster. Its volumes stay behind.
fn move_to(
    cx: &Context<'_>,
    project: &mut Project,
    cluster: ClusterName,
    action: Action,
) -> Result<(), Exception> {
    let name = &project.name;
    if check(cx, on_cluster(cx, "quorate:ApplyProject", &project.cluster)).is_err() {
        return Err(invalid(format!(
            "Another cluster has a project named {name}. Choose another --project-name."
        )));
    }
    if project.is_applying() || project.services(cx.state).next().is_some() || action != Action::Up
    {
        return Err(invalid(format!(
            "The project {name} is in the cluster {}. Choose another --project-name.",
            project.cluster
        )));
    }
    project.former_cluster = Some(std::mem::replace(&mut project.cluster, cluster));
    Ok(())
}
