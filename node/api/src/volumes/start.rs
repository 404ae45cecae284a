//! Checks that a job can begin, and plans its phases.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::State;
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::state::Instance;

use super::destinations;
use super::policy::Consistency;
use super::rows::Phase::{
    BackingUp, Copying, Loading, Pending, Pruning, Starting, Stopping, Verifying,
};
use super::rows::{Backup, Job, JobKind, JobVolume, Phase, Volume};
use super::users::{Users, check_agent};
use crate::context::Context;
use crate::records::{Changes, Record};

const VOLUMES_MAX: usize = 32;

/// What is asked for.
#[derive(Default)]
pub struct Order {
    pub kind: JobKind,
    /// A restore can have several. Other kinds find the rest themselves.
    pub names: Vec<String>,
    /// An id or its beginning; otherwise the newest.
    pub backup: Option<String>,
    pub new_name: Option<String>,
    pub target: Option<InstanceId>,
    /// Not chosen as the target.
    pub excluded: Vec<InstanceId>,
}

pub(super) fn not_found(text: String) -> Exception {
    Exception::new(Kind::ResourceNotFound, text)
}

fn refused(why: impl std::fmt::Display) -> Exception {
    Exception::invalid_parameter(format!("Nothing was changed: {why}."))
}

/// Refuses while a job has the volume.
pub(crate) fn check_idle(
    state: &State,
    cluster: &ClusterName,
    name: &str,
) -> Result<(), Exception> {
    let has_it = |job: &Job| {
        job.cluster == *cluster
            && job
                .volumes
                .iter()
                .any(|it| it.name == name || it.copy_name == name)
    };
    Record::list(state, "").find(|job| has_it(&job.data)).map_or(Ok(()), |job| {
        let kind = crate::json::name(job.data.kind).to_lowercase();
        Err(Exception::new(Kind::ResourceInUse, format!("The volume {name} is busy with a job ({kind}). Wait for it, or cancel it: quorate volume job {} [--cancel]", job.id())))
    })
}

/// Why the job cannot stop the tasks now. It is asked at the start, and again just before.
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
                    "task {} mounts {name}, and no service would start it again; stop it first",
                    task.id
                ));
            }
        }
        let Some(target) = job.target.and_then(|id| state.instance(&id)) else {
            continue;
        };
        check_agent(state, target).and_then(|()| users.check_fit(name, target))?;
        let is_left = |other: &String| {
            job.volumes.iter().all(|it| it.copy_name != *other)
                && state
                    .volume_holder(&job.cluster, other)
                    .is_some_and(|it| it.id != target.id)
        };
        if let Some(other) = users.group(name).into_iter().find(is_left) {
            return Err(format!(
                "a task mounts {name} with {other}, which would stay on another instance; name both"
            ));
        }
    }
    Ok(())
}

fn choose_backup<'a>(
    name: &str,
    volume: &'a Volume,
    wanted: Option<&str>,
) -> Result<&'a Backup, Exception> {
    let mut found = volume
        .backups
        .iter()
        .rev()
        .filter(|it| wanted.is_none_or(|id| !id.is_empty() && it.id.starts_with(id)));
    match (found.next(), wanted) {
        (Some(_), Some(id)) if found.next().is_some() => {
            Err(refused(format!("several backups begin with {id}")))
        }
        (Some(backup), _) => Ok(backup),
        (None, Some(id)) => Err(not_found(format!(
            "The volume {name} has no backup {id:.64}. See: quorate volume backups {name}"
        ))),
        (None, None) => Err(not_found(format!(
            "There is no backup of a volume {name}. See: quorate volume backups"
        ))),
    }
}

/// Gives the first volume's policy the strictest consistency and the commands of all. Returns the running task in which those run.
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
    let (owner, consistency) = (
        with_commands.next().unwrap_or(&volumes[0]),
        volumes
            .iter()
            .map(|it| it.policy.consistency)
            .max()
            .unwrap_or_default(),
    );
    if with_commands.any(|other| commands(other) != commands(owner))
        || consistency == Consistency::Stop && owner.policy.after.is_some()
    {
        return Err(refused(format!(
            "{} is backed up with other volumes, whose commands or consistency conflict with its commands",
            owner.name
        )));
    }
    let writer = state
        .volume_holder(cluster, &owner.name)
        .and_then(|holder| state.volume_writer(holder, &owner.name));
    let (task, commands) = (
        writer.filter(|it| it.started_at.is_some()).map(|it| it.id),
        commands(owner),
    );
    let policy = &mut volumes[0].policy;
    (
        [policy.before, policy.after, policy.container],
        policy.consistency,
    ) = (
        if task.is_some() {
            commands
        } else {
            Default::default()
        },
        consistency,
    );
    Ok(task)
}

impl Order {
    /// The job's id follows from `seed`.
    pub fn start(
        mut self,
        cx: &Context<'_>,
        cluster: &ClusterName,
        seed: impl std::fmt::Display,
        changes: &mut Changes,
    ) -> Result<Record<Job>, Exception> {
        let (users, id) = (
            Users::of(cx.state, cluster),
            crate::request::derived_id("", seed)[1..13].to_owned(),
        );
        if self.is_saving() || self.kind == JobKind::Recover {
            let (first, holder) = (self.names[0].clone(), |name: &str| {
                cx.state.volume_holder(cluster, name).map(|it| it.id)
            });
            self.names = users.group(&first);
            self.names.retain(|name| {
                *name == first || holder(name).is_some() && holder(name) == holder(&first)
            });
        }
        quorate_aws::input::check_at_most("Volumes of one job", &self.names, VOLUMES_MAX)?;
        let (mut volumes, mut rows) = (Vec::new(), Vec::new());
        for name in self.names.clone() {
            let mut row = Volume::record(cx.state, cluster, &name)?;
            volumes.push(self.include(cx, (cluster, &users), name, &mut row.data)?);
            if row.data.repository.is_empty() {
                (row.data.repository, row.data.key) =
                    (id.clone(), cx.keychain.current_fingerprint());
            }
            row.data.job = Some(id.clone());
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
        };
        if job.phases.contains(&Stopping) {
            check_stop(cx.state, &job).map_err(refused)?;
        }
        let job = Record::new(&id, job);
        rows.iter().for_each(|row| changes.put(row));
        changes.put(&job);
        Ok(job)
    }

    fn is_saving(&self) -> bool {
        matches!(self.kind, JobKind::Backup | JobKind::Move)
    }

    fn phases(&self, consistency: Consistency) -> Vec<Phase> {
        match self.kind {
            JobKind::Backup if consistency == Consistency::Stop => {
                vec![Pending, Copying, Stopping, BackingUp, Pruning]
            }
            JobKind::Backup => vec![Pending, BackingUp, Pruning],
            // The second round has only what changed during the first.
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
        &mut self,
        cx: &Context<'_>,
        (cluster, users): (&ClusterName, &Users<'_>),
        name: String,
        row: &mut Volume,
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
            name,
            copy_name,
        };
        let name = &volume.name;
        if self.is_saving() {
            if !cx
                .state
                .volume_holder(cluster, name)
                .is_some_and(|it| it.sticky_volumes[name].has_data)
            {
                return Err(not_found(format!(
                    "No task has run with a sticky volume {name} in the cluster {cluster}. See: quorate volume ls"
                )));
            }
            volume.policy = users.policy(name, row)?;
            row.labels = users.labels(name, row);
            if self.kind == JobKind::Backup && *name == self.names[0] {
                row.attempted_at = Some(cx.wall);
            }
        } else {
            // The others get the backup of the same moment.
            let backup = choose_backup(name, row, self.backup.as_deref()).map_err(|why| match self.kind {
JobKind::Recover if *name != self.names[0] => refused(format!("the task also mounts {name}, which is not in that backup. To go on with an empty one, first run `quorate volume release {name} --force`")),
_ => why })?.clone();
            if self.kind == JobKind::Delete {
                row.forget(&backup.destination, &backup.id);
            }
            (self.backup, volume.saved, volume.policy.destination) =
                (Some(backup.id), backup.saved, backup.destination);
        }
        if self.new_name.is_some() && volume.from.is_some() {
            return Err(refused(format!(
                "a volume {} exists already",
                volume.copy_name
            )));
        }
        if let Some((other, _)) = cx
            .state
            .newer_copies(cluster, name)
            .next()
            .filter(|_| self.kind == JobKind::Move)
        {
            return Err(refused(format!(
                "container instance {} has a newer copy of {name}; choose one with `quorate volume use`",
                other.id
            )));
        }
        destinations::find(cx.state, &volume.policy.destination)?;
        Ok(volume)
    }

    /// The worker and the target.
    fn instances(
        &self,
        state: &State,
        (cluster, users): (&ClusterName, &Users<'_>),
        volumes: &[JobVolume],
    ) -> Result<(InstanceId, Option<InstanceId>), String> {
        let name = &volumes[0].copy_name;
        let holder = state.volume_holder(cluster, name);
        let fits = |one: &Instance| {
            check_agent(state, one).and_then(|()| {
                volumes
                    .iter()
                    .try_for_each(|it| users.check_fit(&it.copy_name, one))
            })
        };
        let other = || {
            let mut all = Vec::from_iter(state.instances_in(cluster).filter(|one| {
                holder.is_none_or(|it| it.id != one.id) && !self.excluded.contains(&one.id)
            }));
            all.sort_by_key(|one| {
                (
                    !one.is_reporting(),
                    one.sticky_volumes.len(),
                    state.live_task_count(&one.id),
                )
            });
            self.target
                .or_else(|| Some(all.iter().find(|one| fits(one).is_ok())?.id))
                .ok_or_else(|| {
                    let example = all
                        .first()
                        .and_then(|one| fits(one).err())
                        .map(|why| format!("; {why}"));
                    format!(
                        "no other container instance can take {name}{}",
                        example.unwrap_or_default()
                    )
                })
        };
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

/// Refuses to delete a cluster with backups, which the next one of that name would get.
pub(crate) fn check_no_backups(state: &State, cluster: &ClusterName) -> Result<(), Exception> {
    Record::<Volume>::list(state, &format!("{cluster}/")).find(|it| !it.data.backups.is_empty()).map_or(Ok(()), |volume| {
Err(Exception::client(format!("The volume {} has backups. Delete them first with `quorate volume forget`, which needs a container instance in the cluster.", volume.id()))) })
}
