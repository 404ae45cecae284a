//! Scheduled backups: each node writes the state into a directory, and keeps the newest few backups.
//!
//! Every node does so, because any machine may be the one that survives a disaster. A backup follows a read barrier, so a node that is behind never
//! gives an old state the newest date. If nothing has changed since the last backup, none is written and no older one is deleted. A failure is logged
//! and counted; it never stops the node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use quorate_blobstore::{BlobStore, Directory};
use quorate_core::restoration::Mode;
use quorate_core::snapshot::Digest;
use quorate_proto::peer::BackupStatus;
use quorate_raft::{About, Backup, Consensus};
use quorate_services::keychain::{Encryptor, Keychain, decrypted_with};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::files::{Files, Fs, Open, Sequential};

/// The pause before a failed backup is retried, unless the schedule's interval is shorter.
const RETRY_PAUSE: Duration = Duration::from_secs(300);
/// The longest wait for a read barrier, and the pause before the next attempt.
const BARRIER_WAIT: Duration = Duration::from_secs(2);
/// A drill, and a restored cluster on standby, write to this subdirectory. Their state must not pass for the newest state of the original cluster.
const STANDBY: &str = "standby";
/// The format of the time in a backup's file name. It makes the names sort by time.
const TIME: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".backup";

/// Where backups are written, how often, and how many are kept.
#[derive(Clone)]
pub(crate) struct Schedule {
    pub(crate) directory: PathBuf,
    pub(crate) every: Duration,
    pub(crate) keep: usize,
    pub(crate) keychain: Arc<Keychain>,
    /// Whether new backups are encrypted as a whole.
    pub(crate) encrypts: bool,
    /// The blob store and the directory to copy new blobs to. `None` if blobs are not backed up.
    pub(crate) blobs: Option<(Arc<BlobStore>, Directory)>,
}

/// An existing backup file, with the time and log index that its name contains.
#[derive(Clone, Debug, PartialEq, Eq)]
struct BackupFile {
    name: String,
    at: Timestamp,
    index: u64,
}

/// The outcome of one backup attempt.
#[derive(Debug)]
enum BackupOutcome {
    Saved { path: PathBuf, digest: Digest },
    Unchanged,
}

/// Writes backups on schedule, and publishes their status. Runs until the future is dropped.
pub(crate) async fn keep(
    consensus: Consensus,
    schedule: Schedule,
    published: watch::Sender<Option<BackupStatus>>,
) {
    let last = schedule
        .kept(&Fs, consensus.backup().about())
        .ok()
        .and_then(|kept| kept.last().cloned());
    let mut status = BackupStatus {
        directory: schedule.directory.display().to_string(),
        checked_at_ms: last
            .as_ref()
            .map_or(0, |last| last.at.as_millisecond().unsigned_abs()),
        error: String::new(),
        every_ms: u64::try_from(schedule.every.as_millis()).unwrap_or(u64::MAX),
    };
    published.send_replace(Some(status.clone()));
    sleep(schedule.due(last.map(|last| last.at), now())).await;
    // A node that has only just joined or founded has nothing yet that a restore could use.
    let is_usable = |_: &u64| {
        let state = consensus.state();
        state.key_file().is_some()
            || state.clusters().next().is_some()
            || quorate_blobstore::records(&state).next().is_some()
    };
    if consensus.applied().wait_for(is_usable).await.is_err() {
        return;
    }
    loop {
        while consensus
            .barrier(Instant::now() + BARRIER_WAIT)
            .await
            .is_err()
        {
            sleep(BARRIER_WAIT).await;
        }
        let backup = consensus.backup();
        let state = Arc::clone(backup.state());
        let mut round = schedule.clone();
        let is_active = state.mode() == Mode::Active;
        round.directory.extend((!is_active).then_some(STANDBY));
        let done = consensus
            .spawn_blocking(move || round.save(&Fs, &backup, now()))
            .await;
        let done = done.flatten();
        match &done {
            Ok(_) => (status.checked_at_ms, status.error) = (clock::wall().0, String::new()),
            Err(error) => status.error = error.to_string(),
        }
        published.send_replace(Some(status.clone()));
        let is_done = done.map(record_success).map_err(|error| {
            metrics::counter!("quorate_backups_total", "result" => "failed").increment(1);
            tracing::error!(directory = %schedule.directory.display(), %error, "the backup failed, and will be retried");
        });
        if let Some((store, target)) = &schedule.blobs
            && let Err(error) = Box::pin(store.back_up(&state, target)).await
        {
            tracing::error!(%error, "not every blob was backed up");
            status.error = format!("not every blob was copied: {error}");
            published.send_replace(Some(status.clone()));
        }
        drop(state);
        let pause = match is_done {
            Ok(()) => schedule.every,
            Err(()) => schedule.every.min(RETRY_PAUSE),
        };
        let mut applied = consensus.applied();
        tokio::select! {
            () = sleep(pause) => {}
            Ok(_) = applied.wait_for(|_| consensus.state().mode() == Mode::Active), if !is_active => {}
        }
    }
}

fn record_success(done: BackupOutcome) {
    let result = match done {
        BackupOutcome::Saved { path, digest } => {
            tracing::info!(path = %path.display(), %digest, "backup written");
            "saved"
        }
        BackupOutcome::Unchanged => "unchanged",
    };
    metrics::counter!("quorate_backups_total", "result" => result).increment(1);
    metrics::gauge!("quorate_backup_last_success_time_seconds").set(now().as_second() as f64);
}

fn now() -> Timestamp {
    clock::timestamp(clock::wall())
}

impl Schedule {
    /// The time until the next backup. It counts from the last backup, so that restarts do not cause extra backups.
    fn due(&self, last: Option<Timestamp>, now: Timestamp) -> Duration {
        let passed = last.map_or(self.every, |last| now.duration_since(last).unsigned_abs());
        self.every.saturating_sub(passed)
    }

    /// Writes the backup under a temporary name, renames it once it is durable, and deletes the backups beyond `keep`.
    fn save(
        &self,
        files: &dyn Files,
        backup: &Backup,
        now: Timestamp,
    ) -> io::Result<BackupOutcome> {
        let (directory, about) = (&self.directory, backup.about());
        files.create_dir_all(directory)?;
        let kept = self.kept(files, about)?;
        if kept.last().is_some_and(|last| last.index == about.index) {
            return Ok(BackupOutcome::Unchanged);
        }
        let unfinished = directory.join(format!(
            "{}{}.unfinished",
            prefix(about.node),
            about.cluster_id
        ));
        let digest = match self.encrypts {
            true => write_encrypted(files, &unfinished, backup, &self.keychain)?,
            false => backup.write_file(files, &unfinished)?,
        };
        let path = directory.join(name(about.node, now, about.index));
        files.rename(&unfinished, &path)?;
        files.sync_dir(directory)?;
        self.delete_old(files, about)?;
        Ok(BackupOutcome::Saved { path, digest })
    }

    fn delete_old(&self, files: &dyn Files, own: &About) -> io::Result<()> {
        let kept = self.kept(files, own)?;
        let surplus = kept.len().saturating_sub(self.keep);
        for old in &kept[..surplus] {
            files.remove_file(&self.directory.join(&old.name))?;
        }
        Ok(())
    }

    /// Whether the file's header says that this cluster wrote it. A damaged file belongs to no cluster, and so stays.
    fn is_own(&self, files: &dyn Files, name: &str, own: &About) -> bool {
        let open = || {
            files
                .open(&self.directory.join(name), Open::Read)
                .map(Sequential::new)
                .ok()
        };
        let plain = open().and_then(|file| About::read(file).ok());
        let about =
            plain.or_else(|| About::read(decrypted_with(open()?, &self.keychain).ok()?).ok());
        about.is_some_and(|it| {
            it.cluster_id == own.cluster_id
                && (it.key_file.is_empty() || self.keychain.has(&it.key_file))
        })
    }

    /// The backups of this node, oldest first. Other nodes and other clusters may use the same directory.
    fn kept(&self, files: &dyn Files, own: &About) -> io::Result<Vec<BackupFile>> {
        let names = files.list(&self.directory)?;
        let mut kept: Vec<BackupFile> = names
            .iter()
            .filter_map(|name| parse(own.node, name))
            .filter(|it| self.is_own(files, &it.name, own))
            .collect();
        kept.sort_unstable_by_key(|kept| (kept.at, kept.index));
        Ok(kept)
    }
}

fn write_encrypted(
    files: &dyn Files,
    path: &Path,
    backup: &Backup,
    keychain: &Keychain,
) -> io::Result<Digest> {
    let mut file = Sequential::new(files.open(path, Open::Create)?);
    let mut encryptor = Encryptor::new(keychain, &mut file)?;
    let digest = backup.write(&mut encryptor)?;
    encryptor.finish()?;
    file.file().sync_data().map(|()| digest)
}

fn prefix(node: u64) -> String {
    format!("quorate-node-{node}-")
}

fn name(node: u64, at: Timestamp, index: u64) -> String {
    format!("{}{}-{index}{SUFFIX}", prefix(node), at.strftime(TIME))
}

fn parse(node: u64, name: &str) -> Option<BackupFile> {
    let rest = name.strip_prefix(&prefix(node))?.strip_suffix(SUFFIX)?;
    let (at, index) = rest.split_once('-')?;
    let at = DateTime::strptime(TIME, at).ok()?;
    Some(BackupFile {
        name: name.to_owned(),
        at: at.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp(),
        index: index.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn schedule(directory: PathBuf) -> Schedule {
        Schedule {
            directory,
            every: Duration::from_secs(60),
            keep: 2,
            keychain: Arc::new(Keychain::new([7; 32])),
            encrypts: false,
            blobs: None,
        }
    }

    #[test]
    fn a_node_that_starts_again_waits_for_its_turn() {
        let schedule = schedule(PathBuf::new());
        assert_eq!(schedule.due(None, at(1000)), Duration::ZERO);
        assert_eq!(schedule.due(Some(at(990)), at(1000)).as_secs(), 50);
        assert_eq!(schedule.due(Some(at(100)), at(1000)), Duration::ZERO);
    }

    /// The backup of a newly founded cluster.
    async fn backup_of(cluster: &str, node: u64, directory: &Path) -> Backup {
        let node = quorate_core::ids::NodeId(node);
        let member = quorate_raft::Member {
            node,
            peer_address: "n:6571".into(),
            api_address: "n:6570".into(),
        };
        let mut config =
            quorate_raft::ConsensusConfig::new(node, vec![member], directory.join(cluster));
        config.is_new_cluster = true;
        let consensus = quorate_raft::start(config).await.unwrap();
        let backup = consensus.backup();
        consensus.shutdown().await;
        backup
    }

    #[tokio::test]
    async fn a_node_deletes_only_its_own_old_backups() {
        let [folder, disks] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let schedule = schedule(folder.path().to_owned());
        let own = backup_of("own", 1, disks.path()).await;
        let other = backup_of("other", 1, disks.path()).await;
        let path = |node, second, index| folder.path().join(name(node, at(second), index));
        write_encrypted(&Fs, &path(1, 1000, 7), &own, &schedule.keychain).unwrap();
        let staying = [
            (&own, path(1, 2000, 8)),
            (&own, path(1, 3000, 9)),
            (&own, path(11, 1, 1)),
            (&other, path(1, 1, 1)),
            (&own, folder.path().join("notes.txt")),
        ];
        for (backup, path) in &staying {
            backup.write_file(&Fs, path).unwrap();
        }
        schedule.delete_old(&Fs, own.about()).unwrap();
        let kept = schedule.kept(&Fs, own.about()).unwrap();
        let kept: Vec<_> = kept.iter().map(|kept| (kept.at, kept.index)).collect();
        assert_eq!(kept, [(at(2000), 8), (at(3000), 9)]);
        assert_eq!(Fs.list(folder.path()).unwrap().len(), staying.len());
    }
}
