//! Tests two clusters that start from the same state and share a destination, with real repositories. Every backup that either
//! cluster lists as good must be restorable.

use std::ops::Range;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use parking_lot::Mutex;
use proptest::prelude::*;
use quorate_proto::agent::StepVolume;
use quorate_proto::agent::findings::Pruning;
use quorate_services::volumes::listing::{self, Listed};
use quorate_services::volumes::ownership::Descriptor;
use quorate_services::volumes::rows::{JobPhase, Volume};
use quorate_services::volumes::steps::RepositoryAccess;
use quorate_volumes::{Lock, Repository, Storage, read_snapshot};

use super::*;

const DESTINATION: &str = "nas";

/// The repositories at the destination, by path, each with its files.
type Files = Arc<Mutex<BTreeMap<String, (Descriptor, BTreeMap<String, Bytes>)>>>;

/// One repository, as a node serves it for one step.
#[derive(Clone)]
struct Served(Files, Arc<RepositoryAccess>);

impl Served {
    fn with<T>(
        &self,
        is_allowed: bool,
        work: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T,
    ) -> io::Result<T> {
        let descriptor = &self.1.descriptor;
        // Provide a restic key file, because generating one would take a second of scrypt.
        let new = || {
            (
                descriptor.clone(),
                BTreeMap::from([(format!("keys/{:064}", 0), Bytes::new())]),
            )
        };
        is_allowed
            .then(|| work(&mut self.0.lock().entry(descriptor.path()).or_insert_with(new).1))
            .ok_or(io::ErrorKind::PermissionDenied.into())
    }
}

impl Storage for Served {
    fn list(&self, path: &str) -> io::Result<BTreeMap<String, u64>> {
        self.with(true, |files| {
            files
                .iter()
                .filter(|it| it.0.starts_with(path))
                .map(|(path, data)| (path.clone(), data.len() as u64))
                .collect()
        })
    }

    fn read(&self, path: &str, range: Range<u64>) -> io::Result<Bytes> {
        let data = self
            .with(true, |files| files.get(path).cloned())?
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(data.slice(data.len().min(range.start as usize)..data.len().min(range.end as usize)))
    }

    fn write(&self, path: &str, data: Bytes) -> io::Result<()> {
        self.with(self.1.allows_writing(path), |files| {
            files.insert(path.to_owned(), data);
        })
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.with(self.1.allows_removing(path), |files| {
            files.remove(path);
        })
    }

    /// No file is damaged here.
    fn set_aside(&self, _: &str) -> io::Result<bool> {
        Ok(false)
    }
}

#[derive(Clone, Copy, Debug)]
enum Move {
    /// Does the next part of a backup: its data, its snapshot, or pruning. The number is the volume's content.
    Work(u8),
    Forget(usize),
    List,
    TakeOver,
    /// More than a week passes, and scheduled jobs begin.
    Wait,
}

struct Cluster {
    site: Site,
    files: Files,
    /// The volume's content in each snapshot, of both clusters.
    contents: Arc<Mutex<BTreeMap<String, u8>>>,
    /// A backup whose data is stored and whose snapshot is not.
    unpublished: Option<(Repository, Option<Lock>, SavedVolume)>,
}

impl Cluster {
    fn new() -> Self {
        let mut site = Site::new();
        site.api.own_ok(
            "PutBackupDestination",
            json!({"name": DESTINATION, "url": "/nas"}),
        );
        site.configure(
            json!({"destination": DESTINATION, "schedule": "off", "keep": "2", "verify": "off"}),
        );
        Self {
            site,
            files: Files::default(),
            contents: Arc::default(),
            unpublished: None,
        }
    }

    fn fork(&self, mode: Option<Mode>) -> Self {
        let mut site = self.site.fork(mode);
        if mode == Some(Mode::Drill) {
            site.source = join(&mut site.api, "3");
        }
        for instance in [site.source, site.target] {
            let session = site.api.state.instance(&instance).unwrap().session;
            let _ = site.api.apply(Command::ReportVolumes {
                instance,
                session,
                report: Box::default(),
            });
        }
        Self {
            site,
            files: Arc::clone(&self.files),
            contents: Arc::clone(&self.contents),
            unpublished: None,
        }
    }

    fn volume(&self) -> Record<Volume> {
        Record::get(&self.site.api.state, "default/data").unwrap()
    }

    /// Performs one action. The cluster may reject any of the calls.
    fn make(&mut self, chosen: Move) {
        match chosen {
            Move::Work(content) => {
                let _ = self.site.api.own("BackUpVolume", json!({"name": "data"}));
                self.work(content);
            }
            Move::Forget(at) => {
                let id = self.volume().data.backups.get(at).map(|it| it.id.clone());
                let _ = self
                    .site
                    .api
                    .own("DeleteVolumeBackup", json!({"name": "data", "backup": id}));
                self.work(0);
            }
            Move::List => self.list(),
            Move::TakeOver => drop(self.site.api.own("TakeOver", json!({}))),
            Move::Wait => {
                self.site.api.skip_ms(8 * DAY_MS);
                self.list();
                self.site.run_schedules();
            }
        }
    }

    fn back_up(&mut self, contents: Range<u8>) {
        contents
            .flat_map(|content| [Move::Work(content); 3])
            .for_each(|it| self.make(it));
    }

    fn work(&mut self, content: u8) {
        let Some((agent, step)) = self.site.next_step() else {
            return;
        };
        let mut report = VolumeStepReport {
            job: step.job.clone(),
            number: step.number,
            has_ended: true,
            findings: vec![Default::default()],
            ..Default::default()
        };
        let file = RepositoryFile {
            job: step.job.clone(),
            step: step.number,
            ..Default::default()
        };
        let served = Served(
            Arc::clone(&self.files),
            Arc::new(
                steps::access(&self.site.api.state, &self.site.api.keychain, agent, &file).unwrap(),
            ),
        );
        let repository = Repository::new(
            served.clone(),
            step.volumes[0].clone(),
            Arc::default(),
            Arc::default(),
        );
        let lock = |is_exclusive| {
            Lock::acquire(
                served,
                step.volumes[0].clone(),
                &step.job,
                is_exclusive,
                Arc::default(),
            )
        };
        if let Some((repository, lock, saved)) = self.unpublished.take() {
            repository.publish().unwrap();
            lock.into_iter().for_each(Lock::release);
            report.saved.push(saved);
        } else if step.action() == Action::BackUp {
            let lock = lock(false).unwrap();
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join("rows"), [content; 100]).unwrap();
            let saved = repository
                .prepare(directory.path())
                .unwrap()
                .save(&step.job, Arc::new(()))
                .unwrap();
            self.contents.lock().insert(saved.snapshot.clone(), content);
            self.unpublished = Some((repository, lock, saved));
            return;
        } else if let Ok(lock) = lock(true) {
            report.error = repository
                .prune()
                .err()
                .map(|it| it.to_string())
                .unwrap_or_default();
            report.findings[0] = repository.take_findings();
            lock.into_iter().for_each(Lock::release);
        } else {
            report.findings[0].set_pruning(Pruning::Postponed);
        }
        self.site
            .api
            .apply(self.site.exchange(agent, &[report]).command.unwrap())
            .unwrap();
        self.site.next_step();
    }

    fn list(&mut self) {
        let TestApi {
            state, keychain, ..
        } = &self.site.api;
        let all = self.files.lock().clone();
        let found = listing::repositories(
            state,
            DESTINATION,
            all.values().map(|it| it.0.clone()).collect(),
        );
        let listings = Vec::from_iter(found.into_values().flatten().map(|repository| {
            let files = all
                .get(&repository.path())
                .into_iter()
                .flat_map(|it| &it.1)
                .filter(|it| it.0.starts_with("snapshots/"));
            let password = repository.password(keychain).unwrap();
            let decoded =
                Vec::from_iter(files.map(|it| {
                    listing::backup_of(read_snapshot(&password, it.1).unwrap()).unwrap()
                }));
            Listed {
                snapshots: decoded.iter().map(|it| it.saved.snapshot.clone()).collect(),
                decoded,
                repository,
            }
        }));
        let mut changes = Changes::default();
        listing::record(
            state,
            DESTINATION,
            &self.volume().data,
            &listings,
            &mut changes,
        );
        quorate_services::volumes::destinations::record_listing(
            state,
            DESTINATION,
            None,
            true,
            &mut changes,
        );
        self.site.api.apply(changes.into_command()).unwrap();
    }

    /// Restores every backup that is listed as neither missing nor damaged. Returns their contents, the oldest first.
    fn restore_all(&self) -> Vec<u8> {
        let volume = self.volume();
        let good = volume
            .data
            .backups
            .iter()
            .filter(|it| !it.is_absent && it.damage.is_none());
        good.map(|backup| {
            let descriptor = Descriptor::new(
                &self.site.api.state,
                &volume,
                volume.data.repository_at(backup.repository),
            );
            let step = StepVolume {
                password: descriptor.password(&self.site.api.keychain).unwrap(),
                tree: backup.saved.tree.clone(),
                ..Default::default()
            };
            let access = RepositoryAccess {
                location: Location::BlobStore(StoredFiles::of(&volume)),
                descriptor,
                phase: JobPhase::Loading,
                may_change: false,
            };
            let directory = tempfile::tempdir().unwrap();
            Repository::new(
                Served(Arc::clone(&self.files), Arc::new(access)),
                step,
                Arc::default(),
                Arc::default(),
            )
            .load(directory.path(), false)
            .unwrap();
            let content = self.contents.lock()[&backup.saved.snapshot];
            assert_eq!(
                fs::read(directory.path().join("rows")).unwrap(),
                [content; 100]
            );
            content
        })
        .collect()
    }
}

fn moves() -> impl Strategy<Value = Vec<(usize, Move)>> {
    let one = prop_oneof![
        12 => (0..4u8).prop_map(Move::Work),
        2 => (0..3usize).prop_map(Move::Forget),
        2 => Just(Move::List),
        1 => Just(Move::TakeOver),
        1 => Just(Move::Wait),
    ];
    prop::collection::vec((0..2usize, one), 10..40)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_iters: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_backup_that_either_cluster_calls_good_restores(
        mode in prop::sample::select(vec![None, None, Some(Mode::Standby), Some(Mode::Standby), Some(Mode::Drill)]),
        backups_before in 0..3u8,
        moves in moves(),
    ) {
        let mut original = Cluster::new();
        original.back_up(0..backups_before);
        let mut clusters = [original.fork(mode), original];
        for (at, chosen) in moves {
            let before = clusters[at].files.lock().clone();
            clusters[at].make(chosen);
            let restoration = quorate_core::restoration::Restoration::of(&clusters[at].site.api.state);
            // Until it has taken over, a restored cluster changes no file of the original, and a drill changes none at all.
            if restoration.is_some_and(|it| it.taken_over_at.is_none()) {
                let mut guarded = clusters[at].files.lock().clone();
                guarded.retain(|_, it| it.0.id.owner.is_empty() || mode == Some(Mode::Drill));
                prop_assert!(guarded.iter().all(|(path, it)| before.get(path) == Some(it)));
            }
        }
        for cluster in &mut clusters {
            cluster.list();
            cluster.restore_all();
        }
    }
}

#[test]
fn a_restored_cluster_finds_newer_backups_and_expires_them_a_week_after_taking_over() {
    for backups_before in [0, 1] {
        let mut original = Cluster::new();
        original.back_up(0..backups_before);
        let mut saved = original.fork(None);
        original.back_up(1..4);
        saved.site.api.skip_ms(DAY_MS);
        let mut restored = saved.fork(Some(Mode::Standby));
        assert!(
            restored
                .site
                .api
                .own("RestoreVolume", json!({"name": "data"}))
                .unwrap_err()
                .message()
                .contains("still being searched")
        );
        restored.list();
        assert_eq!(restored.restore_all(), [2, 3]);
        restored.back_up(4..7);
        restored.make(Move::TakeOver);
        restored.back_up(7..8);
        restored.site.run_schedules();
        assert_eq!(restored.restore_all(), [2, 3, 6, 7]);
        for _ in 0..2 {
            restored.make(Move::Wait);
            restored.work(0);
        }
        // A state without backups cannot know that its copy continues from the last backup, so that backup is pinned.
        let pinned = &[3][usize::from(backups_before)..];
        assert_eq!(restored.restore_all(), [pinned, &[6, 7]].concat());
        original.list();
        assert_eq!(original.restore_all(), pinned);
    }
}
