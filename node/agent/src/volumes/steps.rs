//! Executes one step of a volume job: copy, back up, load (restore), verify or prune.
//!
//! A backup runs in *passes*. Each pass uploads what has changed since the previous pass.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::agent::findings::Pruning;
use quorate_proto::agent::volume_step::Action;
use quorate_proto::agent::{RepositoryFile, SavedVolume, VolumeStep, VolumeStepReport};
use quorate_volumes::{Lock, Pass, Progress, Repository, Storage as _};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::storage::NodeStorage;
use super::{Worker, pause};
use crate::runtime::{LocalCopy, VolumeUser};

/// The maximum number of passes while containers run. They repeat until a pass is short, so that little is left for the pause.
const LIVE_PASSES_MAX: usize = 3;
const SHORT_PASS: Duration = Duration::from_secs(3);
const COMMAND_LIMIT: Duration = Duration::from_hours(6);
const AFTER_LIMIT: Duration = Duration::from_mins(10);

pub(super) struct Work {
    pub(super) worker: Arc<Worker>,
    pub(super) step: VolumeStep,
    pub(super) progress: Arc<Progress>,
}

/// Runs `work` on a detached thread, which does not delay the agent's shutdown.
fn blocking<T: Send + 'static, F: FnOnce() -> io::Result<T> + Send + 'static>(
    work: F,
) -> impl Future<Output = io::Result<T>> {
    let (sender, result) = oneshot::channel();
    let spawned = std::thread::Builder::new()
        .name("volumes".to_owned())
        .spawn(move || drop(sender.send(work())));
    async {
        spawned?;
        result
            .await
            .map_err(|_| io::Error::other("the copy has panicked; see the agent's log"))?
    }
}

impl Work {
    pub(super) async fn run(&self) -> VolumeStepReport {
        let mut locks = Vec::new();
        let mut report = VolumeStepReport::default();
        let result = Box::pin(self.act(&mut report, &mut locks)).await;
        let _ = blocking(|| {
            locks.into_iter().for_each(Lock::release);
            Ok(())
        })
        .await;
        report.findings = self
            .repositories()
            .iter()
            .map(Repository::take_findings)
            .collect();
        match result {
            Ok(()) => {}
            Err(error)
                if error.kind() == io::ErrorKind::ResourceBusy
                    && self.step.action() == Action::Prune =>
            {
                report
                    .findings
                    .iter_mut()
                    .for_each(|it| it.set_pruning(Pruning::Postponed));
            }
            Err(error) => report.error = error.to_string(),
        }
        report
    }

    /// Locks the step's repositories. A load takes no lock, so that nothing can block a restore.
    async fn lock(&self, locks: &mut Vec<Lock>) -> io::Result<()> {
        let action = self.step.action();
        for (at, volume) in self
            .step
            .volumes
            .iter()
            .cloned()
            .enumerate()
            .filter(|_| action != Action::Load)
        {
            let storage = NodeStorage {
                progress: Arc::default(),
                ..self.storage(at)
            };
            let job = self.step.job.clone();
            let progress = Arc::clone(&self.progress);
            locks.extend(
                blocking(move || {
                    Lock::acquire(storage, volume, &job, action == Action::Prune, progress)
                })
                .await?,
            );
        }
        Ok(())
    }

    async fn act(&self, report: &mut VolumeStepReport, locks: &mut Vec<Lock>) -> io::Result<()> {
        let _turn = if self.step.is_urgent {
            None
        } else {
            self.worker.turn.acquire().await.ok()
        };
        // A lagging node may have sent a step that is already finished. This linearizable call detects that.
        let storage = self.storage(0);
        blocking(move || storage.list("config")).await?;
        std::fs::create_dir_all(&self.worker.directory)?;
        self.lock(locks).await?;
        match self.step.action() {
            Action::Copy | Action::BackUp | Action::BackUpStopped => {
                Box::pin(self.back_up(report)).await?;
            }
            Action::Load => Box::pin(self.load()).await?,
            Action::Verify => self.each(Repository::verify).await?,
            Action::Prune => {
                self.worker
                    .drafts
                    .lock()
                    .retain(|_, (job, _)| *job != self.step.job);
                self.each(Repository::prune).await?;
            }
            Action::Unknown => {
                return Err(io::Error::other(
                    "the agent does not know this step; upgrade it",
                ));
            }
        }
        Ok(())
    }

    fn storage(&self, volume: usize) -> NodeStorage {
        NodeStorage {
            nodes: Arc::clone(&self.worker.nodes),
            runtime: tokio::runtime::Handle::current(),
            progress: Arc::clone(&self.progress),
            scope: RepositoryFile {
                job: self.step.job.clone(),
                step: self.step.number,
                volume: volume as u32,
                ..RepositoryFile::default()
            },
        }
    }

    fn repositories(&self) -> Vec<Repository> {
        let mut drafts = self.worker.drafts.lock();
        let each = self.step.volumes.iter().enumerate().map(|(at, volume)| {
            let known = drafts.entry(volume.name.clone()).or_default();
            if known.0 != self.step.job {
                *known = (self.step.job.clone(), Arc::default());
            }
            Repository::new(
                self.storage(at),
                volume.clone(),
                Arc::clone(&known.1),
                Arc::clone(&self.progress),
            )
        });
        each.collect()
    }

    async fn each(&self, work: fn(&Repository) -> io::Result<()>) -> io::Result<()> {
        let all = self.repositories();
        blocking(move || all.into_iter().try_for_each(|one| work(&one))).await
    }

    async fn load(&self) -> io::Result<()> {
        for (volume, repository) in self.step.volumes.iter().zip(self.repositories()) {
            // Record the finished load so that it is not repeated: once the step is reported, a task may be using the copy.
            let (record, done) = (
                self.worker
                    .directory
                    .join(format!("{:.200}.loaded", volume.name)),
                format!("{} {} {}", self.step.job, self.step.number, volume.name),
            );
            // A load that skips files is repeated, because its report has to name them.
            if !volume.skips_damage
                && std::fs::read_to_string(&record).is_ok_and(|text| text == done)
            {
                continue;
            }
            let (copy, needs_reserve) = (
                self.worker.docker.new_copy(volume, &self.step.job).await?,
                !self.step.is_urgent,
            );
            blocking(move || {
                repository
                    .load(&copy.directory, needs_reserve)
                    .and_then(|()| quorate_files::write_private(&record, done.as_bytes()))
            })
            .await?;
        }
        Ok(())
    }

    async fn back_up(&self, report: &mut VolumeStepReport) -> io::Result<()> {
        let mut copies = Vec::new();
        for volume in &self.step.volumes {
            copies.push(self.worker.docker.copy(volume).await?);
        }
        let users = self.worker.docker.users(&copies).await?;
        if let Some(path) = users
            .into_iter()
            .filter(|it| it.is_active)
            .find_map(|it| it.hidden_path)
        {
            return Err(io::Error::other(format!(
                "the image declares VOLUME {path}, so the task's files there are not in the sticky volume. Copy them out of the running container, then mount a volume at {path}"
            )));
        }
        let cancelled = async {
            while self.progress.check().is_ok() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let mut result = tokio::select! {
            result = self.command(("before", &self.step.before), &copies, COMMAND_LIMIT) => result,
            () = cancelled => self.progress.check(),
        };
        if result.is_ok() {
            result = Box::pin(self.copy(&copies, report)).await;
        }
        result.and(
            self.command(("after", &self.step.after), &copies, AFTER_LIMIT)
                .await,
        )?;
        if self.step.action() != Action::Copy {
            self.each(Repository::verify_if_damaged).await?;
            self.each(Repository::publish).await?;
        }
        Ok(())
    }

    async fn copy(&self, copies: &[LocalCopy], report: &mut VolumeStepReport) -> io::Result<()> {
        let live_passes = match self.step.action() {
            Action::BackUpStopped => 0,
            _ if self.step.pause_limit_s.is_some() => LIVE_PASSES_MAX,
            _ => 1,
        };
        for _ in 0..live_passes {
            let (passes, began) = (self.prepare(copies).await?, Instant::now());
            add(report, self.save(passes, ()).await?);
            if began.elapsed() < SHORT_PASS {
                break;
            }
        }
        if live_passes != 1 {
            self.copy_at_rest(copies, report).await?;
        }
        Ok(())
    }

    /// Runs a pass while every container that uses the volumes is paused or stopped.
    async fn copy_at_rest(
        &self,
        copies: &[LocalCopy],
        report: &mut VolumeStepReport,
    ) -> io::Result<()> {
        // Wait for starting containers, because a pause would end the start period of their health checks.
        while self
            .worker
            .docker
            .users(copies)
            .await?
            .iter()
            .any(|it| it.is_active && it.is_starting)
        {
            self.progress.check()?;
            sleep(Duration::from_secs(1)).await;
        }
        let (passes, before) = (
            self.prepare(copies).await?,
            self.worker.docker.users(copies).await?,
        );
        let running = Vec::from_iter(
            before
                .iter()
                .filter(|it| it.is_active)
                .map(|it| it.id.clone()),
        );
        // A container that an experiment has paused is not at rest, because it may resume at any time.
        let resting = before.iter().filter(|it| !it.is_active);
        pause::Claim::take(&Vec::from_iter(resting.map(|it| it.id.clone())))?;
        let ((reading, read), mut saving) = (oneshot::channel::<()>(), None);
        // The state at the end does not show that a container was resumed and paused again.
        // A task listens from now on, so that the subscription exists before the pause.
        let ids = Vec::from_iter(before.iter().map(|it| it.id.clone()));
        let mut resumed = JoinSet::new();
        resumed.spawn(self.worker.docker.clone().next_resume(ids));
        let at_rest = async {
            saving = Some(self.save(passes, reading));
            let found_at_end = async {
                let _ = read.await;
                let users = self.worker.docker.users(copies).await?;
                io::Result::Ok(
                    users
                        .into_iter()
                        .find(|now| has_run(now, &before))
                        .map(|it| it.id),
                )
            };
            let ran = tokio::select! {
                biased;
                Some(Ok(Some(id))) = resumed.join_next() => Some(id),
                found = found_at_end => found?,
            };
            ran.map_or(Ok(()), |id| Err(io::Error::other(format!(
                "the container {id:.12} ran while its volume was being read, for example after `docker unpause`. Try again"
            ))))
        };
        let result = match self.step.pause_limit_s.filter(|_| !running.is_empty()) {
            Some(limit_s) => pause::Pauser::of(&self.worker)
                .during(&running, limit_s, pause_too_long(limit_s), at_rest)
                .await
                .map(|took| report.pause_ms = Some(took.as_millis() as u64)),
            None if running.is_empty() => at_rest.await,
            None => {
                return Err(io::Error::other(format!(
                    "the container {:.12} still runs with the volume",
                    running[0]
                )));
            }
        };
        if let Err(error) = &result {
            self.progress.abort(error);
        }
        if let Some(saving) = saving {
            add(report, saving.await?);
        }
        result
    }

    async fn prepare(&self, copies: &[LocalCopy]) -> io::Result<Vec<Pass>> {
        let all = self.repositories().into_iter().zip(copies.to_vec());
        blocking(|| {
            all.map(|(repository, copy)| repository.prepare(&copy.directory))
                .collect()
        })
        .await
    }

    /// Starts saving at once, without waiting to be polled. `reading` is dropped when the last file has been read.
    fn save<R: Send + Sync + 'static>(
        &self,
        passes: Vec<Pass>,
        reading: R,
    ) -> impl Future<Output = io::Result<Vec<SavedVolume>>> + use<R> {
        let (job, readings) = (
            self.step.job.clone(),
            std::iter::repeat_n(Arc::new(reading), passes.len()),
        );
        blocking(move || {
            passes
                .into_iter()
                .zip(readings)
                .map(|(pass, reading)| pass.save(&job, reading))
                .collect()
        })
    }

    async fn command(
        &self,
        (when, line): (&str, &Option<String>),
        copies: &[LocalCopy],
        limit: Duration,
    ) -> io::Result<()> {
        let Some(line) = line else { return Ok(()) };
        let users = self.worker.docker.users(copies).await?;
        let of_task = users
            .iter()
            .filter(|it| it.is_active && it.task.as_ref() == Some(&self.step.task_id));
        let chosen = of_task
            .filter(|it| self.step.container.is_none() || it.name == self.step.container)
            .min_by_key(|it| &it.started_at);
        let result = match chosen {
            Some(user) => timeout(limit, Box::pin(self.worker.docker.run(&user.id, line)))
                .await
                .unwrap_or_else(|late| Err(late.into())),
            None => Err(io::Error::other(format!(
                "task {} runs no container{} with the volume",
                self.step.task_id,
                self.step
                    .container
                    .as_ref()
                    .map(|name| format!(" named {name}"))
                    .unwrap_or_default()
            ))),
        };
        result.map_err(|error| {
            io::Error::other(format!("the command {when} the backup failed: {error}"))
        })
    }
}

/// Records a pass in the report. It replaces the previous pass, but the added bytes accumulate.
fn add(report: &mut VolumeStepReport, mut saved: Vec<SavedVolume>) {
    for (new, old) in saved.iter_mut().zip(&report.saved) {
        new.added_bytes += old.added_bytes;
    }
    report.saved = saved;
}

fn has_run(now: &VolumeUser, before: &[VolumeUser]) -> bool {
    now.is_active
        || !before
            .iter()
            .any(|it| (&it.id, &it.started_at) == (&now.id, &now.started_at))
}

fn pause_too_long(limit_s: u64) -> String {
    format!(
        "the remaining changes could not be copied {} of {limit_s} s. Check the machine's connection to the nodes. If it is good, raise pause-limit or choose another consistency",
        quorate_resources::copy_mark::PAUSE_LIMIT_REACHED
    )
}
