//! Checks that a job can begin, and plans its phases.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::State;
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::state::{Instance, VolumeBlock};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};

use super::ownership::identity;
use super::policy::Consistency;
use super::rows::JobPhase::{
    BackingUp, Copying, Loading, Pending, Pruning, Starting, Stopping, Verifying,
};
use super::rows::{Job, JobKind, JobOptions, JobPhase, JobVolume, Volume};
use super::users::{Users, check_agent};
use super::{choice, destinations, replicas};

const VOLUMES_MAX: usize = 32;

/// A request to start a job.
#[derive(Default)]
pub struct JobOrder {
    pub kind: JobKind,
    /// The volumes' names. Only a restore can name several. The job adds the volumes that belong with them.
    pub names: Vec<String>,
    /// A backup's id, or a prefix of the id. The default is the newest backup.
    pub backup: Option<String>,
    pub new_name: Option<String>,
    pub target: Option<InstanceId>,
    /// The instances that must not be chosen as the target.
    pub excluded: Vec<InstanceId>,
    /// A restore leaves the task's other volumes as they are.
    pub is_alone: bool,
    pub options: JobOptions,
}

pub(super) fn not_found(text: String) -> Exception {
    Exception::new(Kind::ResourceNotFound, text)
}

pub(super) fn refused(why: impl std::fmt::Display) -> Exception {
    Exception::invalid_parameter(format!("Nothing was changed: {why}."))
}

/// Fails if a job is running on the volume.
pub fn check_idle(state: &State, cluster: &ClusterName, name: &str) -> Result<(), Exception> {
    let has_it = |job: &Job| {
        job.cluster == *cluster
            && job
                .volumes
                .iter()
                .any(|it| it.name == name || it.copy_name == name)
    };
    Record::list(state, "").find(|job| has_it(&job.data)).map_or(Ok(()), |job| {
        let kind = quorate_services_base::json::name(job.data.kind).to_lowercase();
        Err(Exception::new(Kind::ResourceInUse, format!("The volume {name} is busy with a job ({kind}). Wait for it, or cancel it: quorate volume job {} [--cancel]", job.id())))
    })
}

/// Checks that the job may stop the volumes' tasks. Called when the job starts, and again just before it stops them.
pub fn check_stop(state: &State, job: &Job) -> Result<(), String> {
    let users = Users::of(state, &job.cluster);
    for volume in &job.volumes {
        let (name, holder) = (
            &volume.copy_name,
            state.volume_holder(&job.cluster, &volume.copy_name),
        );
        for task in holder
            .into_iter()
            .flat_map(|it| state.tasks_mounting(it, name))
            .filter(|_| job.kind != JobKind::Recover)
        {
            if task.service.is_none() {
                return Err(format!(
                    "task {} mounts {name}, and no service would start the task again; stop the task first",
                    task.id
                ));
            }
        }
        replicas::check_spare(state, &job.cluster, name)?;
        let Some(target) = job.target.and_then(|id| state.instance(&id)) else {
            continue;
        };
        check_agent(state, target).and_then(|()| users.check_fit(name, target))?;
        if holder.is_some_and(|it| it.id != target.id) && !job.options.leaves_host_data {
            users.check_no_host_data(name)?;
        }
        if job.options.skips_damage && !target.stores_marks() {
            return Err(format!(
                "the agent of container instance {} is too old to skip damaged files; upgrade it",
                target.id
            ));
        }
        let is_left = |other: &String| {
            job.volumes.iter().all(|it| it.copy_name != *other)
                && state
                    .volume_holder(&job.cluster, other)
                    .is_some_and(|it| it.id != target.id)
        };
        if let Some(other) = users.group(name).into_iter().find(is_left) {
            return Err(format!(
                "a task mounts {name} with {other}, which would stay on another instance; name both volumes"
            ));
        }
    }
    Ok(())
}

/// Merges the strictest consistency and the commands of all volumes into the first volume's policy. Returns the running task in
/// which the commands run.
fn combine(
    state: &State,
    cluster: &ClusterName,
    volumes: &mut [JobVolume],
) -> Result<Option<TaskId>, Exception> {
    let commands = |it: &JobVolume| {
        [&it.policy.before, &it.policy.after, &it.policy.container].map(Clone::clone)
    };
    let mut with_commands = volumes
        .iter()
        .filter(|it| it.policy.before.is_some() || it.policy.after.is_some());
    let owner = with_commands.next().unwrap_or(&volumes[0]);
    let consistencies = volumes.iter().map(|it| it.policy.consistency);
    let consistency = consistencies.max().unwrap_or_default();
    let commands_differ = with_commands.any(|other| commands(other) != commands(owner));
    let has_after_with_stop = consistency == Consistency::Stop && owner.policy.after.is_some();
    if commands_differ || has_after_with_stop {
        return Err(refused(format!(
            "{} is backed up with other volumes, whose commands or consistency conflict with its commands",
            owner.name
        )));
    }
    let writer = state
        .volume_holder(cluster, &owner.name)
        .and_then(|holder| state.volume_writer(holder, &owner.name));
    let task = writer.filter(|it| it.started_at.is_some()).map(|it| it.id);
    // The commands run in the task, so a backup without a running task has no commands.
    let [before, after, container] = match task {
        Some(_) => commands(owner),
        None => [None, None, None],
    };
    let policy = &mut volumes[0].policy;
    policy.before = before;
    policy.after = after;
    policy.container = container;
    policy.consistency = consistency;
    Ok(task)
}

impl JobOrder {
    /// Validates the request and creates the job. The job's id derives from `seed`.
    pub fn start(
        mut self,
        cx: &Context<'_>,
        cluster: &ClusterName,
        seed: impl std::fmt::Display,
        changes: &mut Changes,
    ) -> Result<Record<Job>, Exception> {
        let (users, id) = (
            Users::of(cx.state, cluster),
            quorate_services_base::request::derived_id("", seed)[1..13].to_owned(),
        );
        if self.kind == JobKind::Recover {
            replicas::check_recovery(cx.state, cluster, &self.names[0]).map_err(refused)?;
        }
        if !self.is_saving() {
            self.backup = Some(self.choose_backup(cx.state, (cluster, &users))?);
        }
        self.add_companions(cx.state, (cluster, &users));
        quorate_aws::input::check_at_most("Volumes of one job", &self.names, VOLUMES_MAX)?;
        let (mut volumes, mut rows) = (Vec::new(), Vec::new());
        for name in self.names.clone() {
            let mut row = Volume::record(cx.state, cluster, &name)?;

            if row.data.repository.is_empty() {
                (row.data.repository, row.data.key) =
                    (id.clone(), cx.keychain.current_fingerprint());
            }
            volumes.push(self.include(cx, (cluster, &users), name, &mut row)?);
            row.data.begin_job(&id);
            rows.push(row);
        }
        let (worker, target) = self
            .instances(cx.state, (cluster, &users), &volumes)
            .map_err(refused)?;
        let task = if self.kind == JobKind::Backup {
            combine(cx.state, cluster, &mut volumes)?
        } else {
            None
        };
        self.options.ignores_replicas = self.kind == JobKind::Backup
            && replicas::check_spare(cx.state, cluster, &self.names[0]).is_err();
        let job = Job {
            task,
            cluster: cluster.clone(),
            kind: self.kind,
            phases: self.phases(volumes[0].policy.consistency),
            volumes,
            worker,
            target,
            backup: self.backup,
            started_at: cx.wall,
            at: 0,
            since: cx.wall,
            is_holding: false,
            stopped_at: None,
            switched_after: None,
            is_cancelled: false,
            failure: None,
            pause_ms: None,
            stopped_ms: None,
            options: self.options,
            skipped: Default::default(),
        };
        check_interruption(cx.state, &users, &job)?;
        let job = Record::new(&id, job);
        rows.iter().for_each(|row| changes.put(row));
        changes.put(&job);
        Ok(job)
    }

    /// The whole id of the backup that the job reads or deletes.
    fn choose_backup(
        &self,
        state: &State,
        (cluster, users): (&ClusterName, &Users<'_>),
    ) -> Result<String, Exception> {
        let name = &self.names[0];
        let row = Volume::record(state, cluster, name)?;
        if let Some(id) = &self.backup {
            return Ok(choice::named_backup(name, &row.data, id)?.id.clone());
        }
        if let Some(destination) = destinations::unlisted(state) {
            return Err(refused(format!(
                "the destination {destination} is still being searched for newer backups; try again in a minute"
            )));
        }
        let newest = choice::default_backup(
            state,
            (cluster, users),
            name,
            &row,
            self.kind == JobKind::Recover,
        );
        if let Some(newest) = newest.filter(|it| {
            it.is_of_newer_image && self.kind == JobKind::Restore && users.has_newer_data(name)
        }) {
            let before = row.data.history().rfind(|it| !it.is_of_newer_image);
            let choice = before.map_or_else(
                || "There is no backup from before that".to_owned(),
                |it| format!("For the data from before that, add --backup {}", it.id),
            );
            return Err(refused(format!(
                "the newest backup, {}, was made after a new image had run on the volume. {choice}",
                newest.id
            )));
        }
        newest.map(|it| it.id.clone()).ok_or_else(|| {
            not_found(format!(
                "This cluster has no backup of a volume {name}. See: quorate volume backups"
            ))
        })
    }

    /// Adds the volumes that must be handled together with the first volume.
    fn add_companions(&mut self, state: &State, (cluster, users): (&ClusterName, &Users<'_>)) {
        if self.is_alone || self.new_name.is_some() || self.kind == JobKind::Verify {
            return;
        }
        let holder = |name: &str| state.volume_holder(cluster, name).map(|it| it.id);
        let own = holder(&self.names[0]);
        let is_deletion = self.kind == JobKind::Delete;
        let mut others = if is_deletion || own.is_none() {
            choice::volumes_of(state, cluster, self.backup.as_deref().unwrap_or_default())
        } else {
            users.group(&self.names[0])
        };
        others.retain(|name| !self.names.contains(name));
        if !is_deletion {
            others.retain(|name| holder(name) == own);
        }
        // A colocation volume only keeps services on one instance. It is empty, so an in-place restore skips it.
        let stays = self.target.is_none() || self.target == own;
        if self.kind == JobKind::Restore && stays {
            others.retain(|name| !name.ends_with(quorate_resources::extensions::COLOCATION_SUFFIX));
        }
        self.names.extend(others);
    }

    fn is_saving(&self) -> bool {
        matches!(self.kind, JobKind::Backup | JobKind::Move)
    }

    fn phases(&self, consistency: Consistency) -> Vec<JobPhase> {
        match self.kind {
            JobKind::Backup if consistency == Consistency::Stop => {
                vec![Pending, Copying, Stopping, BackingUp, Pruning]
            }
            JobKind::Backup => vec![Pending, BackingUp, Pruning],
            // The second copy transfers only what changed during the first.
            JobKind::Move => vec![
                Pending, Copying, Loading, Copying, Loading, Stopping, BackingUp, Loading,
                Starting, Pruning,
            ],
            JobKind::Restore | JobKind::Recover => vec![Pending, Loading, Stopping, Starting],
            JobKind::Verify => vec![Pending, Verifying],
            JobKind::Delete => vec![Pending, Pruning],
        }
    }

    fn include(
        &self,
        cx: &Context<'_>,
        (cluster, users): (&ClusterName, &Users<'_>),
        name: String,
        row: &mut Record<Volume>,
    ) -> Result<JobVolume, Exception> {
        let copy_name = self.new_name.clone().unwrap_or_else(|| name.clone());
        check_idle(cx.state, cluster, &name).and(check_idle(cx.state, cluster, &copy_name))?;
        let mut volume = JobVolume {
            from: cx.state.current_copy(cluster, &copy_name),
            to: None,
            policy: Default::default(),
            saved: Default::default(),
            loaded_tree: String::new(),
            lost_files: Vec::new(),
            repository: None,
            name,
            copy_name,
        };
        if self.is_saving() {
            self.plan_saving(cx, (cluster, users), &mut volume, &mut row.data)?;
        } else {
            self.plan_reading(cx, &mut volume, row)?;
        }
        if self.new_name.is_some() && volume.from.is_some() {
            return Err(refused(format!(
                "a volume {} exists already",
                volume.copy_name
            )));
        }
        destinations::find(cx.state, &volume.policy.destination)?;
        Ok(volume)
    }

    fn plan_saving(
        &self,
        cx: &Context<'_>,
        (cluster, users): (&ClusterName, &Users<'_>),
        volume: &mut JobVolume,
        row: &mut Volume,
    ) -> Result<(), Exception> {
        let name = &volume.name;
        if !cx
            .state
            .volume_holder(cluster, name)
            .is_some_and(|it| it.sticky_volumes[name].has_data)
        {
            return Err(not_found(format!(
                "No task has run with a sticky volume {name} in the cluster {cluster}. See: quorate volume ls"
            )));
        }
        // An outdated copy must not become the newest backup. A machine that does not report is no reason to stop backing up.
        match cx.state.volume_doubt(cluster, name) {
            Some(VolumeBlock::Unreported(..)) if self.kind == JobKind::Backup => {}
            Some(doubt) => {
                return Err(Exception::invalid_parameter(format!(
                    "Nothing was changed. {doubt}"
                )));
            }
            None => {}
        }
        row.follow(users, name, cx.wall);
        row.pin_manual_backups(cx.state);
        volume.policy = users.policy(name, row)?;
        destinations::check_owner(cx.state, &volume.policy.destination, cluster)?;
        destinations::check_writable(cx.state, &volume.policy.destination).map_err(refused)?;
        volume.repository =
            row.position_of(&row.own_repository(&identity(cx.state), &volume.policy.destination));
        row.verify_from.get_or_insert(cx.wall);
        if self.kind == JobKind::Backup {
            row.attempted_at = Some(cx.wall);
        }
        Ok(())
    }

    fn plan_reading(
        &self,
        cx: &Context<'_>,
        volume: &mut JobVolume,
        row: &mut Record<Volume>,
    ) -> Result<(), Exception> {
        let name = &volume.name;
        let id = self.backup.as_deref().unwrap_or_default();
        let backup = choice::named_backup(name, &row.data, id).cloned().map_err(|_| {
        let advice = match self.kind {
            JobKind::Recover if row.data.backups.is_empty() => format!("{name} has no backup at all. If its machine will never return, give {name} up with `quorate volume release {name} --force`"),
            JobKind::Recover => format!("Choose a backup that has both volumes; see `quorate volume backups {name}`"),
            _ => format!("Choose another backup, or leave {name} as it is with --only"),
        };
        refused(format!("backup {id} does not have {name}, which is restored together with {}. {advice}", self.names[0]))
    })?;
        (volume.policy.destination, volume.repository) = match self.kind {
            JobKind::Restore | JobKind::Recover => choice::source(cx.state, row, &backup),
            _ => (backup.destination.clone(), backup.repository),
        };
        if self.kind == JobKind::Delete {
            destinations::check_writable(cx.state, &backup.destination).map_err(refused)?;
            row.data
                .check_deletion(&identity(cx.state), &backup)
                .map_err(refused)?;
            row.data.forget(&backup.destination, id);
        }
        if self.options.verifies_all {
            row.data.verify_from = Some(cx.wall);
        }
        volume.saved = backup.saved;
        Ok(())
    }

    /// The requested target, or else the instance other than `holder` that can take the volumes and has the fewest sticky volumes.
    /// The number of tasks breaks a tie.
    fn choose_target(
        &self,
        state: &State,
        (cluster, users): (&ClusterName, &Users<'_>),
        volumes: &[JobVolume],
        holder: Option<&Instance>,
    ) -> Result<InstanceId, String> {
        if let Some(target) = self.target {
            return Ok(target);
        }
        let check = |instance: &Instance| -> Result<(), String> {
            check_agent(state, instance)?;
            for volume in volumes {
                users.check_fit(&volume.copy_name, instance)?;
            }
            Ok(())
        };
        let mut candidates = Vec::from_iter(state.instances_in(cluster).filter(|one| {
            holder.is_none_or(|it| it.id != one.id) && !self.excluded.contains(&one.id)
        }));
        candidates.sort_by_key(|one| {
            (
                !one.is_reporting(),
                one.sticky_volumes.len(),
                state.live_task_count(&one.id),
            )
        });
        // The error gives the reason of the best candidate only.
        let mut example = String::new();
        for candidate in candidates {
            match check(candidate) {
                Ok(()) => return Ok(candidate.id),
                Err(why) if example.is_empty() => example = format!("; {why}"),
                Err(_) => {}
            }
        }
        let name = &volumes[0].copy_name;
        Err(format!(
            "no other container instance can take {name}{example}"
        ))
    }

    /// Chooses the job's worker and target instances.
    fn instances(
        &self,
        state: &State,
        (cluster, users): (&ClusterName, &Users<'_>),
        volumes: &[JobVolume],
    ) -> Result<(InstanceId, Option<InstanceId>), String> {
        let name = &volumes[0].copy_name;
        let holder = state.volume_holder(cluster, name);
        let other = || self.choose_target(state, (cluster, users), volumes, holder);
        match (self.kind, holder) {
            (JobKind::Verify | JobKind::Delete, _) => {
                let able = holder
                    .into_iter()
                    .chain(state.instances_in(cluster))
                    .find(|one| check_agent(state, one).is_ok());
                Ok((
                    able.ok_or("no container instance of the cluster can read backups now")?
                        .id,
                    None,
                ))
            }
            (JobKind::Recover, Some(holder)) if holder.is_reporting() => Err(format!(
                "container instance {} still reports; use `quorate volume move` or `restore`. If its machine has just died, try again in a minute",
                holder.id
            )),
            (JobKind::Recover, _) | (_, None) => other().map(|id| (id, Some(id))),
            (_, Some(holder)) if !holder.is_reporting() => Err(format!(
                "container instance {} does not report. If its machine is gone for good, see `quorate volume recover {name}`",
                holder.id
            )),
            (JobKind::Restore, Some(holder)) => Ok((holder.id, self.target.or(Some(holder.id)))),
            (JobKind::Backup, Some(holder)) => {
                check_agent(state, holder).map(|()| (holder.id, None))
            }
            (JobKind::Move, Some(holder)) if self.target == Some(holder.id) => {
                Err(format!("{name} is on that instance already"))
            }
            (JobKind::Move, Some(holder)) => {
                check_agent(state, holder).and_then(|()| Ok((holder.id, Some(other()?))))
            }
        }
    }
}

/// Checks that a new job may pause or stop the tasks of its volumes.
fn check_interruption(state: &State, users: &Users<'_>, job: &Job) -> Result<(), Exception> {
    if job.phases.contains(&Stopping) {
        // While a copy is in doubt, a task that the job stops could not start again.
        if job.kind == JobKind::Backup {
            for volume in &job.volumes {
                if let Some(doubt) = state.volume_doubt(&job.cluster, &volume.name) {
                    return Err(Exception::invalid_parameter(format!(
                        "Nothing was changed. {doubt}"
                    )));
                }
            }
        }
        check_stop(state, job).map_err(refused)?;
    }
    replicas::check_start(state, users, job).map_err(refused)
}

/// Rejects the deletion of a cluster that has backups, because a new cluster with the same name would inherit them.
pub fn check_no_backups(state: &State, cluster: &ClusterName) -> Result<(), Exception> {
    Record::<Volume>::list(state, &format!("{cluster}/")).find(|it| it.data.history().next().is_some()).map_or(Ok(()), |volume| {
Err(Exception::client(format!("The volume {} has backups. Delete them first with `quorate volume forget`, which needs a container instance in the cluster.", volume.id()))) })
}
