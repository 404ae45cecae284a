//! Round trips through a repository in memory. `tar` says whether two directories are equal.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::agent::{SavedVolume, StepVolume};

use super::*;

/// The files, and whether deleting them is denied.
#[derive(Clone, Default)]
struct Memory(Arc<Mutex<BTreeMap<String, Bytes>>>, bool);

impl Storage for Memory {
    fn list(&self, path: &str) -> io::Result<BTreeMap<String, u64>> {
        Ok(self
            .0
            .lock()
            .iter()
            .filter(|it| it.0.starts_with(path))
            .map(|(path, data)| (path.clone(), data.len() as u64))
            .collect())
    }

    fn read(&self, path: &str, range: Range<u64>) -> io::Result<Bytes> {
        let data = self
            .0
            .lock()
            .get(path)
            .cloned()
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(data.slice(data.len().min(range.start as usize)..data.len().min(range.end as usize)))
    }

    fn write(&self, path: &str, data: Bytes) -> io::Result<()> {
        self.0.lock().insert(path.to_owned(), data);
        Ok(())
    }

    fn set_aside(&self, path: &str) -> io::Result<bool> {
        let mut files = self.0.lock();
        let damaged = files
            .get(path)
            .filter(|data| !path.ends_with(id_of(data).to_hex().as_str()))
            .cloned();
        let Some(data) = damaged else {
            return Ok(false);
        };
        files.insert(format!("damaged/{}", path.replace('/', "-")), data);
        drop(files);
        let _ = self.remove(path);
        Ok(true)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        if self.1 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.0.lock().remove(path);
        Ok(())
    }
}

impl Memory {
    fn open(&self, adjust: impl FnOnce(&mut StepVolume)) -> Repository {
        let mut volume = StepVolume::default();
        adjust(&mut volume);
        Repository::new(self.clone(), volume, Arc::default(), Arc::default())
    }

    fn largest(&self) -> (String, u64) {
        self.list("data")
            .unwrap()
            .into_iter()
            .max_by_key(|it| it.1)
            .unwrap_or_default()
    }
}

fn save(repository: &Repository, directory: &Path) -> SavedVolume {
    repository
        .prepare(directory)
        .unwrap()
        .save("job", Arc::new(()))
        .unwrap()
}

fn sh(directory: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

const SUMMARY: &str = "tar c --sort=name --xattrs --numeric-owner --pax-option=delete=atime,delete=ctime,exthdr.name=h,exthdr.mtime=0 . | sha256sum; find . -printf '%p %M %n %U %T@\\n' | sort";

#[test]
#[ignore = "needs root; tests/run runs it"]
fn each_load_gives_an_equal_directory_and_follows_no_link() {
    let (memory, [source, copy, outside]) = (
        Memory::default(),
        [(); 3].map(|()| tempfile::tempdir().unwrap()),
    );
    let (source, copy, repository, mut loaded) = (
        source.path(),
        copy.path(),
        memory.open(|_| ()),
        String::new(),
    );
    let untouched = sh(outside.path(), &format!("echo secret >file; {SUMMARY}"));
    for (number, change) in [
        r#"head -c 9000000 /dev/urandom >big; truncate -s 64M sparse; echo end >>sparse; mkdir -p a/b; echo 1 >a/one; ln a/one two; ln -s $OUT dir; ln -s $OUT/file file
           mkfifo pipe; mknod null c 1 3; touch -d 1969-01-01T00:00:00.5 "$(printf 'odd\377\n"')"; chown 70:71 . big; chmod 4710 big; chmod 1700 ."#,
        "echo x | dd of=big seek=999 conv=notrunc; rm dir file; mkdir dir; echo 2 | tee dir/file file; rm two; echo 3 >two; rmdir a/b; ln -s $OUT a/b",
        "dd if=/dev/zero of=big bs=1M count=1 conv=notrunc; truncate -s 5000001 big; mv a z; ln z/one a; rm -r dir; touch dir",
        "truncate -s 6M big; echo 4 >a",
    ].into_iter().enumerate() {
        sh(source, &change.replace("$OUT", outside.path().to_str().unwrap()));
        let _ = xattr::remove(source.join("big"), "user.0");
        xattr::set(source.join("big"), format!("user.{number}"), b"\xff").unwrap();
        let saved = save(&repository, source);
        assert_eq!(saved.added_bytes > 1 << 20, number == 0);
        for _ in 0..2 {
            memory.open(|it| (it.tree, it.loaded_tree) = (saved.tree.clone(), loaded.clone())).load(copy, true).unwrap();
            assert_eq!(sh(copy, SUMMARY), sh(source, SUMMARY), "{change}");
        }
        loaded = saved.tree;
    }
    assert_eq!(sh(copy, "du sparse"), sh(source, "du sparse"));
    assert_eq!(sh(outside.path(), SUMMARY), untouched);
    assert!(memory.list("snapshots").unwrap().is_empty());
}

#[test]
fn damage_is_named_a_missing_pack_is_stored_again_and_pruning_keeps_what_is_kept() {
    let (memory, source) = (Memory::default(), tempfile::tempdir().unwrap());
    sh(source.path(), "head -c 900000 /dev/urandom >file");
    let repository = memory.open(|_| ());
    let saved = save(&repository, source.path());
    repository.publish().unwrap();
    let verify = || {
        memory
            .open(|it| it.tree.clone_from(&saved.tree))
            .verify()
            .map_err(|error| error.to_string())
    };
    let (pack, size) = memory.largest();
    memory.write(&pack, vec![0; size as usize].into()).unwrap();
    let next = memory.open(|it| it.has_damage = true);
    save(&next, source.path());
    assert!(next.verify_if_damaged().is_err());

    assert!(verify().unwrap_err().contains(&pack));
    save(&memory.open(|_| ()), source.path());
    memory.open(|_| ()).prune().unwrap();
    assert_eq!(verify(), Ok(()));
    assert!(
        memory
            .open(|it| it.kept_snapshots.push("lost".into()))
            .prune()
            .is_err()
    );
    memory
        .open(|it| it.forgotten_jobs.push("job".into()))
        .prune()
        .unwrap();
    assert_eq!(memory.largest().1, 0);
}

#[test]
fn a_backup_is_whole_after_the_trees_of_its_parent_were_lost() {
    let (memory, source) = (Memory::default(), tempfile::tempdir().unwrap());
    sh(source.path(), "mkdir -p a/b");
    let back_up = |kept: Option<SavedVolume>| {
        sh(source.path(), "date +%N >file");
        let repository = memory.open(|it| it.kept_snapshots.extend(kept.map(|it| it.snapshot)));
        (
            save(&repository, source.path()),
            repository.publish().unwrap(),
        )
            .0
    };
    let (first, packs) = (back_up(None), memory.list("data").unwrap());
    let second = back_up(Some(first));
    packs.keys().for_each(|pack| memory.remove(pack).unwrap());
    let third = back_up(Some(second));
    memory.open(|it| it.tree = third.tree).verify().unwrap();
}

/// A repository with one backup of twenty files, which share a pack.
fn with_backup(memory: &Memory) -> (tempfile::TempDir, StepVolume) {
    let source = tempfile::tempdir().unwrap();
    sh(
        source.path(),
        "for n in $(seq 20); do head -c 50000 /dev/urandom >file$n; done",
    );
    let repository = memory.open(|_| ());
    let saved = save(&repository, source.path());
    repository.publish().unwrap();
    (
        source,
        StepVolume {
            tree: saved.tree,
            kept_snapshots: vec![saved.snapshot],
            uses_locks: true,
            ..StepVolume::default()
        },
    )
}

fn flip_a_bit(memory: &Memory, path: &str) -> Bytes {
    let mut data = memory.read(path, 0..u64::MAX).unwrap().to_vec();
    data[100] ^= 1;
    memory.write(path, data.clone().into()).unwrap();
    data.into()
}

#[test]
fn one_bad_bit_costs_one_file_and_the_next_backup_repairs_the_old_backup() {
    for denies_deletion in [false, true] {
        let memory = Memory(Arc::default(), denies_deletion);
        let (source, volume) = with_backup(&memory);
        let open = |volume: &StepVolume| memory.open(|it| it.clone_from(volume));
        let damaged = flip_a_bit(&memory, &memory.largest().0);
        let copy = tempfile::tempdir().unwrap();
        let differing = || {
            sh(
                source.path(),
                &format!(
                    "for it in *; do cmp -s $it {}/$it || echo /$it; done",
                    copy.path().display()
                ),
            )
        };

        let strict = open(&volume);
        assert!(
            strict
                .load(copy.path(), true)
                .unwrap_err()
                .to_string()
                .contains("--skip-damaged")
        );
        assert_eq!(
            strict.take_findings().damaged_snapshots,
            volume.kept_snapshots
        );
        open(&volume).prune().unwrap();
        let lenient = open(&StepVolume {
            skips_damage: true,
            ..volume.clone()
        });
        lenient.load(copy.path(), true).unwrap();
        assert_eq!(lenient.take_findings().skipped_paths, [differing().trim()]);

        save(&open(&volume), source.path());
        let pruning = open(&StepVolume {
            damaged_snapshots: volume.kept_snapshots.clone(),
            ..volume.clone()
        });
        pruning.prune().unwrap();
        assert_eq!(
            pruning.take_findings().intact_snapshots,
            volume.kept_snapshots
        );
        open(&volume).load(copy.path(), true).unwrap();
        assert_eq!(differing(), "");
        assert!(memory.0.lock().values().any(|it| *it == damaged));
    }
}

#[test]
fn a_damaged_index_costs_nothing_and_a_truncated_pack_is_kept() {
    let memory = Memory::default();
    let (source, volume) = with_backup(&memory);
    let open = || memory.open(|it| it.clone_from(&volume));
    flip_a_bit(
        &memory,
        memory.list("index").unwrap().keys().next().unwrap(),
    );
    open().verify().unwrap();
    open().prune().unwrap();

    let (pack, size) = memory.largest();
    memory
        .write(&pack, memory.read(&pack, 0..size / 2).unwrap())
        .unwrap();
    save(&open(), source.path());
    open().prune().unwrap();
    open().verify().unwrap();
    assert_eq!(memory.list("damaged").unwrap().len(), 2);
}

#[test]
fn delayed_pruning_keeps_the_data_of_a_backup_that_was_in_progress() {
    let memory = Memory::default();
    let (source, _) = with_backup(&memory);
    let unfinished = memory.open(|_| ());
    let saved = save(&unfinished, source.path());
    let prune = |forgotten_jobs| {
        memory
            .open(|it| (it.delays_deletion, it.forgotten_jobs) = (true, forgotten_jobs))
            .prune()
            .unwrap();
    };
    prune(vec!["job".to_owned()]);
    prune(Vec::new());
    unfinished.publish().unwrap();
    prune(Vec::new());
    memory.open(|it| it.tree = saved.tree).verify().unwrap();
}

#[test]
fn an_exclusive_lock_conflicts_with_every_lock_but_those_of_ended_jobs() {
    let memory = Memory::default();
    memory.write("config", Bytes::new()).unwrap();
    let lock = |job, is_exclusive, ended: &str| {
        let volume = StepVolume {
            uses_locks: true,
            own_jobs: vec![ended.to_owned()],
            ..StepVolume::default()
        };
        Lock::acquire(memory.clone(), volume, job, is_exclusive, Arc::default())
            .map(Option::unwrap)
            .map_err(|error| error.kind())
    };
    let shared = [lock("a", false, "").unwrap(), lock("b", false, "").unwrap()];
    assert_eq!(lock("c", true, "").err(), Some(io::ErrorKind::ResourceBusy));
    shared.into_iter().for_each(Lock::release);
    let _left_over = lock("c", true, "").unwrap();
    assert_eq!(
        lock("d", false, "").err(),
        Some(io::ErrorKind::ResourceBusy)
    );
    lock("d", false, "c").unwrap().release();
    assert!(memory.list("locks").unwrap().is_empty());
}

/// `rustic_core` compares each pack with its header, its index entry and its hash, and each tree with the index.
fn check_format(repository: &Repository) {
    let options = rustic_core::CheckOptions::default().read_data(true);
    let results = repository.open(false).unwrap().check(options).unwrap();
    assert!(results.0.is_empty(), "{results:?}");
}

#[test]
fn a_later_pass_stores_exactly_the_changed_chunks_in_restics_format() {
    let memory = Memory::default();
    let [source, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let repository = memory.open(|_| ());
    let mut loaded = String::new();
    for (change, added_chunks) in [
        // The large file spans three batches and two packs.
        (
            "head -c 20M /dev/urandom >big; mkdir -p a/b/c d; cp big a/b/same; touch a/empty; echo 1 >z",
            160,
        ),
        // The last write also extends the file. Each write replaces several bytes, because one random byte may already have the new value.
        (
            "for at in 0 131072 20971513; do echo changed | dd of=big bs=1 seek=$at conv=notrunc; done",
            3,
        ),
        (
            "dd if=a/b/same of=big bs=128K count=9 seek=70 conv=notrunc",
            0,
        ),
        // These files end in a chunk that equals the tree of the empty directory `d`.
        (r#"echo '{"nodes":[]}' >z; cat a/b/same z >big"#, 0),
        (
            r#"printf '{"nodes"' >z; cp a/b/same big; printf '{"nodes":[]}' >>big"#,
            0,
        ),
    ] {
        sh(source.path(), change);
        let saved = save(&repository, source.path());
        assert_eq!(saved.added_bytes / CHUNK_BYTES as u64, added_chunks);
        check_format(&repository);
        memory
            .open(|it| (it.tree, it.loaded_tree) = (saved.tree.clone(), loaded.clone()))
            .load(copy.path(), false)
            .unwrap();
        sh(
            source.path(),
            &format!("diff -r . {}", copy.path().display()),
        );
        loaded = saved.tree;
    }
}

#[test]
fn a_load_keeps_the_holes_of_a_changed_chunk_and_clears_old_data() {
    let memory = Memory::default();
    let [source, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let repository = memory.open(|_| ());
    let mut loaded = String::new();
    for change in [
        "echo one >file; truncate -s 128K file",
        "truncate -s 0 file; truncate -s 64K file; echo two >>file; truncate -s 128K file",
    ] {
        sh(source.path(), change);
        let saved = save(&repository, source.path());
        memory
            .open(|it| (it.tree, it.loaded_tree) = (saved.tree.clone(), loaded.clone()))
            .load(copy.path(), false)
            .unwrap();
        sh(
            source.path(),
            &format!("diff -r . {}", copy.path().display()),
        );
        loaded = saved.tree;
    }
    sh(copy.path(), "[ $(stat -c %b file) -lt 128 ]");
}

#[test]
fn a_backup_does_not_refer_to_a_damaged_tree_of_its_parent() {
    for denies_deletion in [false, true] {
        let memory = Memory(Arc::default(), denies_deletion);
        let [source, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        // Without files, both backups have the same trees, and the only pack holds them.
        sh(source.path(), "mkdir -p a/b");
        let repository = memory.open(|_| ());
        let first = save(&repository, source.path());
        repository.publish().unwrap();
        flip_a_bit(&memory, &memory.largest().0);

        let next = memory.open(|it| it.kept_snapshots.push(first.snapshot));
        let second = save(&next, source.path());
        assert_eq!(second.tree, first.tree);
        memory
            .open(|it| it.tree = second.tree)
            .load(copy.path(), false)
            .unwrap();
        assert!(copy.path().join("a/b").is_dir());
    }
}

#[test]
fn a_pause_ends_while_other_jobs_block_the_global_thread_pool() {
    use std::sync::mpsc::{RecvTimeoutError, channel};

    let limit = std::time::Duration::from_secs(30);
    let source = tempfile::tempdir().unwrap();
    sh(source.path(), "head -c 900000 /dev/urandom >file");
    let repository = Memory::default().open(|_| ());
    let pass = repository.prepare(source.path()).unwrap();

    let storage = Arc::new(Mutex::new(()));
    let hanging = storage.lock();
    let (blocked, all_blocked) = channel::<()>();
    let awaited = Arc::clone(&storage);
    rayon::spawn_broadcast(move |_| {
        let _ = blocked.send(());
        drop(awaited.lock());
    });
    for _ in 0..rayon::current_num_threads() {
        let _ = all_blocked.recv_timeout(limit);
    }

    let (reading, read) = channel::<()>();
    let saving = std::thread::spawn(move || pass.save("job", Arc::new(reading)));
    let pause = read.recv_timeout(limit);
    drop(hanging);
    saving.join().unwrap().unwrap();
    assert_eq!(pause, Err(RecvTimeoutError::Disconnected));
}
