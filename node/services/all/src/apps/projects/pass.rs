//! One pass over a project: the phases in their order, for the controller and for the rehearsal that makes the plan.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::sigv4::CallContext;
use quorate_core::Command;
use quorate_core::documents::Document;
use quorate_core::ids::{ClusterName, TaskId};
use quorate_core::restoration::Restoration;
use quorate_core::table::RowKey;
use quorate_operations::project::{
    Action, Change, Condition, Dependency, Service, Specification, Stage, Status,
};
use quorate_services_base::access::{self, Author};
use quorate_services_base::context::{Caller, Context, Intent};
use quorate_services_base::ownership;
use quorate_services_base::records::{Changes, Record};

use super::row::{History, Project, VersionPhase, history};
use super::{invalid, progress};
use crate::apps::steps::Steps;

/// How long the row of a project without services and data is kept.
const EMPTY_KEPT_MS: u64 = 30 * 86_400_000;

/// Why a phase ends early.
pub(super) enum Stop {
    /// The changes so far must be committed first. The next pass repeats the phase, which skips what is done.
    Commit,
    Failed(Exception),
}

impl From<Exception> for Stop {
    fn from(error: Exception) -> Self {
        Self::Failed(error)
    }
}

pub(super) type Flow<T = ()> = Result<T, Stop>;

pub(super) struct Pass<'a> {
    pub(super) steps: Steps<'a>,
    /// The row, which has at least one version.
    pub(super) project: Project,
    /// The specification of the newest version.
    pub(super) specification: &'a Specification,
    pub(super) history: &'a History,
    /// Whether this pass only makes the plan. It then waits for nothing, and its steps are discarded.
    pub(super) is_rehearsal: bool,
    pub(super) changes: Vec<Change>,
    pub(super) drift: Vec<String>,
    /// The numbers of replicas that are kept because autoscaling controls them, by family.
    pub(super) autoscaled: BTreeMap<String, u64>,
}

/// The result of a controller's pass over one project.
pub struct Decision {
    /// The command, which is rejected if the project's row has changed since the pass.
    pub command: Command,
    /// The ARN of the submitter.
    pub principal: String,
    /// What the command does, for the audit log.
    pub changes: Vec<String>,
}

/// Takes the next steps towards the project's newest version. Returns `None` while there is nothing to do but wait.
#[must_use]
pub fn advance(cx: &Context<'_>, record: &Record<Project>) -> Option<Decision> {
    decide(cx, record, |pass| pass.advance())
}

/// Does the work that remains after a version has ended, such as deleting uploads that are no longer needed.
#[must_use]
pub fn maintain(cx: &Context<'_>, record: &Record<Project>) -> Option<Decision> {
    decide(cx, record, |pass| pass.prune_uploads())
}

fn decide(
    cx: &Context<'_>,
    record: &Record<Project>,
    work: fn(&mut Pass<'_>) -> Flow,
) -> Option<Decision> {
    let version = record.data.versions.first()?;
    let caller = match &record.data.work.author {
        Some(author) => Author::read(&Document::new(author)).into_caller(cx),
        None => Caller {
            arn: version.submitted_by.clone(),
            context: CallContext::internal(),
            ..Caller::default()
        },
    };
    let cx = Context {
        caller: &caller,
        ..*cx
    };
    let history = history(cx.state, record);
    let mut pass = Pass::new(&cx, record.data.clone(), &history)?;
    pass.observe();
    if let Err(Stop::Failed(error)) = work(&mut pass) {
        pass = Pass::new(&cx, record.data.clone(), &history)?;
        pass.fail(error.message().to_owned(), None);
    }
    pass.into_decision(record.clone())
}

impl<'a> Pass<'a> {
    pub(super) fn new(cx: &'a Context<'a>, project: Project, history: &'a History) -> Option<Self> {
        Some(Self {
            steps: Steps::new(cx, &project.cluster),
            specification: history.get(&project.versions.first()?.number)?,
            project,
            history,
            is_rehearsal: false,
            changes: Vec::new(),
            drift: Vec::new(),
            autoscaled: BTreeMap::new(),
        })
    }

    fn into_decision(mut self, mut record: Record<Project>) -> Option<Decision> {
        if self.steps.is_empty() && self.project == record.data {
            return None;
        }
        let cx = self.steps.cx;
        let is_empty = self.project.is_down() && self.project.volumes.is_empty();
        record.expires_at = is_empty.then(|| cx.now.plus_ms(EMPTY_KEPT_MS));
        record.data = self.project;
        let mut changes = Changes::default();
        changes.put(&record);
        self.steps
            .apply(Intent::Change(changes.into_command()))
            .ok()?;
        let changes = self
            .changes
            .iter()
            .map(|it| format!("{} {} {}", it.action, it.kind, it.name));
        Some(Decision {
            command: self.steps.into_command(),
            principal: cx.caller.arn.clone(),
            changes: changes.collect(),
        })
    }

    /// Records what has happened in the cluster since the last pass.
    pub(super) fn observe(&mut self) {
        self.record_completed_jobs();
        self.project.record_volumes(self.steps.cx.state);
        self.record_refills();
        self.enable_breakers();
    }

    /// Runs all phases without waiting, to list the changes and to find errors before anything is changed.
    pub(super) fn rehearse(&mut self) -> Flow {
        self.is_rehearsal = true;
        self.create_placeholder_secrets()?;
        self.prepare()?;
        self.remove_services()?;
        for service in self.selected() {
            self.deploy(service)?;
        }
        self.ensure_schedules()
    }

    fn advance(&mut self) -> Flow {
        let cx = self.steps.cx;
        // The original cluster may have got further, so continuing could run a migration twice, or delete newer data.
        if Restoration::of(cx.state).map(|it| it.id) != self.project.work.restoration {
            return Err(invalid("The control plane was restored while this version was being applied. Run the command again.").into());
        }
        access::check(
            cx,
            access::on_cluster(cx, "quorate:ApplyProject", &self.project.cluster),
        )?;
        self.project.work.waiting_for = None;
        self.project.work.phase = match self.project.work.phase {
            VersionPhase::Prepare => self.prepare().map(|()| VersionPhase::Remove)?,
            VersionPhase::Remove => self.remove_services().map(|()| VersionPhase::Deploy)?,
            VersionPhase::Deploy => self.deploy_in_order().map(|()| VersionPhase::Clean)?,
            VersionPhase::Clean => {
                self.confirm_refills()?;
                self.ensure_schedules()?;
                self.prune_pins()?;
                self.clean()?;
                self.project.versions[0].status = Status::Applied;
                self.project.applied.insert(self.project.versions[0].number);
                VersionPhase::Clean
            }
        };
        Ok(())
    }

    fn prepare(&mut self) -> Flow {
        self.claim_uploads()?;
        self.remove_old_schedules()?;
        if self.steps.state.is_migrated() {
            self.ask_for_paths()?;
        }
        if self.is_removal() {
            return self.claim_network();
        }
        self.await_running_jobs()?;
        self.keep_host_names();
        self.await_paths()?;
        self.ensure_pins()?;
        self.claim_network()?;
        let network = self.ensure_network()?;
        self.ensure_names(&network)?;
        self.remove_old_domains();
        self.ensure_ports(&network)?;
        self.ensure_domains()?;
        self.list_new_volumes();
        Ok(())
    }

    /// Starts one deployment whose dependencies are ready. Succeeds once every deployment has ended.
    fn deploy_in_order(&mut self) -> Flow {
        let selected = self.selected();
        for service in &selected {
            let progress = progress::of(self.steps.cx, &self.project, service);
            let Some(member) = self.project.work.members.get_mut(&service.name) else {
                continue;
            };
            if progress.stage == Stage::Failed
                && member.may_restart_job(self.steps.cx.state, service)
            {
                member.restarts = Some(member.restarts.unwrap_or(0) + 1);
                member.task = None;
                return Err(Stop::Commit);
            }
            if matches!(progress.stage, Stage::Failed | Stage::Stable) {
                member.outcome = Some(progress.clone());
            }
            let dependents = selected
                .iter()
                .flat_map(|it| &it.depends_on)
                .filter(|it| it.name == service.name);
            let is_optional = dependents.map(|it| it.is_required).max() == Some(false);
            if progress.stage == Stage::Failed && !is_optional {
                self.fail(progress.detail, progress.task);
                return Err(Stop::Commit);
            }
        }
        // A scheduled run must not use the new version before the services do.
        let comes_last = |it: &Service| it.is_scheduled_only() && it.awaited.is_none();
        let members = &self.project.work.members;
        let others_have_ended = selected.iter().all(|it| {
            comes_last(it) || members.get(&it.name).is_some_and(|it| it.outcome.is_some())
        });
        for service in &selected {
            if self.stage(service) == Stage::Waiting
                && (others_have_ended || !comes_last(service))
                && service.depends_on.iter().all(|it| self.is_met(it))
            {
                self.deploy(service)?;
            }
            // The stages come from the state before this pass, which does not have a deployment that the pass has started.
            if !self.steps.is_empty() {
                return Err(Stop::Commit);
            }
        }
        let has_ended = |it: &&Service| {
            self.project
                .work
                .members
                .get(&it.name)
                .is_some_and(|it| it.outcome.is_some())
        };
        selected
            .iter()
            .all(has_ended)
            .then_some(())
            .ok_or(Stop::Commit)
    }

    fn stage(&self, service: &Service) -> Stage {
        progress::of(self.steps.cx, &self.project, service).stage
    }

    fn is_met(&self, dependency: &Dependency) -> bool {
        let needed = match dependency.condition {
            Condition::Started => Stage::Started,
            Condition::Healthy => Stage::Healthy,
            Condition::Completed => Stage::Stable,
        };
        let stage = self
            .selected()
            .into_iter()
            .find(|it| it.name == dependency.name)
            .map(|it| self.stage(it));
        stage.is_none_or(|it| it >= needed || it == Stage::Failed && !dependency.is_required)
    }

    fn deploy(&mut self, service: &Service) -> Flow {
        let is_forced = self.project.work.restarts.contains(&service.name);
        let member = if service.is_job() {
            self.run_job(service, is_forced)?
        } else {
            self.deploy_service(service, is_forced)?
        };
        let is_dependent = |it: &&Service| {
            it.depends_on
                .iter()
                .any(|it| it.restarts && it.name == service.name)
        };
        let dependents = self
            .specification
            .services
            .iter()
            .filter(|_| member.is_changed)
            .filter(is_dependent);
        self.project
            .work
            .restarts
            .extend(dependents.map(|it| it.name.clone()));
        if member.is_changed || member.outcome.is_some() {
            self.project.work.restarts.remove(&service.name);
        }
        self.project
            .work
            .members
            .insert(service.name.clone(), member);
        Ok(())
    }

    pub(super) fn fail(&mut self, reason: String, task: Option<TaskId>) {
        let version = &mut self.project.versions[0];
        version.status = Status::Failed;
        version.reason = reason;
        version.failed_task = task.map(|it| it.to_string());
        self.project.work.waiting_for = None;
    }

    /// The names of the services to which this version is limited. Empty if the version concerns the whole project.
    pub(super) fn only(&self) -> &BTreeSet<String> {
        &self.project.versions[0].only
    }

    /// The services that this version deploys.
    pub(super) fn selected(&self) -> Vec<&'a Service> {
        let services = self.specification.services.iter();
        services
            .filter(|it| self.only().is_empty() || self.only().contains(&it.name))
            .collect()
    }

    /// Whether this version takes the project down.
    pub(super) fn is_removal(&self) -> bool {
        self.project.action() == Some(Action::Down)
    }

    /// Ends the pass if its command has become large. Call this only where repeating the phase is safe.
    pub(super) fn commit_if_full(&self) -> Flow {
        if self.steps.is_full() && !self.is_rehearsal {
            Err(Stop::Commit)
        } else {
            Ok(())
        }
    }

    /// Ends the pass, unless it is a rehearsal.
    pub(super) fn wait_for(&mut self, what: String) -> Flow {
        if self.is_rehearsal {
            return Ok(());
        }
        self.project.work.waiting_for = Some(what);
        Err(Stop::Commit)
    }

    /// Adds a line to the plan.
    pub(super) fn list(&mut self, action: &str, kind: &str, name: &str) -> &mut Vec<String> {
        let place = self.changes.len();
        self.changes.push(Change::new(action, kind, name));
        &mut self.changes[place].details
    }

    pub(super) fn taken(&self, what: &str) -> Stop {
        let project = &self.project.name;
        Exception::client(format!("The {what} exists and does not belong to the project {project}. Choose another --project-name.")).into()
    }

    pub(super) fn owns(&self, key: &RowKey) -> bool {
        ownership::of_row(&self.steps.state, key).as_ref() == Some(&self.project.cluster)
    }

    /// Makes sure that an existing row belongs to the project's cluster. `what` names the row in messages.
    pub(super) fn claim(&mut self, key: &RowKey, what: &str) -> Flow {
        if !self.owns(key) {
            self.commit_if_full()?;
            self.check_claim(ownership::of_row(&self.steps.state, key).as_ref(), what)?;
            let command = ownership::assign_row(&self.steps.state, key, &self.project.cluster);
            self.steps.apply(Intent::Change(command))?;
        }
        Ok(())
    }

    /// Checks that the submitter may give a resource to the project's cluster.
    pub(super) fn check_claim(&self, owner: Option<&ClusterName>, what: &str) -> Flow {
        if owner.is_some() && owner != self.project.former_cluster.as_ref() {
            return Err(invalid(format!(
                "The {what} belongs to another cluster. Choose another --project-name."
            ))
            .into());
        }
        if ownership::may_assign(self.steps.cx) {
            return Ok(());
        }
        let cluster = &self.project.cluster;
        let message = format!(
            "The {what} does not belong to the cluster {cluster} yet. Ask an administrator to run `quorate up` for this project once, or choose another --project-name."
        );
        Err(Exception::new(Kind::AccessDenied, message).into())
    }
}
