//! Sends one off-site backup: the volumes' repositories, the images, the state, and last the manifest. It then deletes expired backups.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_aws::exception::Exception;
use quorate_blobstore::{Blob, Digest, records};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_raft::Backup;
use quorate_resources::Resource as _;
use quorate_services::Caller;
use quorate_services::ecr::summaries::incomplete_images;
use quorate_services::keychain::Keychain;
use quorate_services::volumes::destinations;
use quorate_services::volumes::off_site::{DESTINATION, Mirror, OffSite, Plan};
use quorate_services::volumes::repository::{CONFIG, DAMAGED, Location, damaged_path};
use sha2::{Digest as _, Sha256};

use super::Registry;
use super::repositories::stored_path;
use crate::backups::destination::off_site::{
    FORMAT, Manifest, OffSiteEntry, PART_BYTES, TOP, decrypt, encrypt, folder_of, image_parts,
    kept, volume_blobs,
};
use crate::backups::destination::{DestinationClient, blocking, if_present, io_error, is_intact};

/// Each file is read back and verified once in this period. The hash of its path determines when.
const VERIFY_EVERY_MS: u64 = 30 * 86_400_000;
/// Pruning can delete a file between its listing and its copy. The next attempt copies only what is left.
const ATTEMPTS: usize = 3;
/// An off-site backup that is set up again has the default retention. The earlier backups stay this long, so that the operator can correct it.
const GRACE_MS: u64 = 7 * 86_400_000;

/// The state of one attempt to send an off-site backup.
struct Sender<'a> {
    registry: &'a Registry,
    store: Arc<DestinationClient>,
    keychain: Arc<Keychain>,
    state: &'a State,
    settings: &'a OffSite,
    now: Millis,
    folder: String,
    manifest: Manifest,
}

impl Registry {
    pub(super) async fn send_off_site(&self) -> Result<(), Exception> {
        for attempt in 1..=ATTEMPTS {
            self.current_state().await?;
            let backup = self.consensus.backup();
            let state = backup.state();
            let Some(settings) = OffSite::of(state).map(|it| it.data) else {
                break;
            };
            let now = self.consensus.machine_clock().wall();
            let keychain = self.executor.shared_keychain();
            let mut plan = Plan::new(state, &keychain, now);
            let sent = async {
                let sender = Sender {
                    registry: self,
                    store: self.open_destination(state, DESTINATION)?,
                    folder: folder_of(state, &keychain),
                    keychain,
                    state,
                    settings: &settings,
                    now,
                    manifest: Manifest {
                        format: FORMAT,
                        ..Manifest::default()
                    },
                };
                sender.send(&backup, &mut plan, attempt == ATTEMPTS).await
            };
            match Box::pin(sent).await {
                Err(error) if error.kind() == ErrorKind::NotFound && attempt < ATTEMPTS => continue,
                Err(error) => plan
                    .problems
                    .insert(0, format!("on node {}, {error}", self.consensus.node())),
                Ok(()) => self.list_destination(DESTINATION, None).await?,
            }
            tracing::info!(problems = ?plan.problems, "an off-site backup has ended");
            return self
                .commit(&Caller::default(), |cx, changes| {
                    if destinations::is_unchanged(state, cx.state, DESTINATION) {
                        plan.record(cx.state, changes);
                    }
                    Ok(())
                })
                .await;
        }
        Ok(())
    }
}

impl Sender<'_> {
    /// A volume or an image that cannot be read does not keep the rest from being sent.
    async fn send(
        mut self,
        backup: &Backup,
        plan: &mut Plan,
        is_last_attempt: bool,
    ) -> io::Result<()> {
        if self.store.folders(TOP).await?.is_empty() && self.settings.requested_at.is_none() {
            return Err(io::Error::other(
                "the destination has none of the earlier backups. If it is a share, mount it on every node. To start again, run `quorate backup offsite --now`",
            ));
        }
        for mirror in &plan.mirrors {
            match self.copy_repository(mirror).await {
                Err(error) if error.kind() == ErrorKind::NotFound && !is_last_attempt => {
                    return Err(error);
                }
                Err(error) => {
                    plan.problems.push(format!(
                        "the backups of the volume {} were not copied: {error}",
                        mirror.copy.volume
                    ));
                    plan.retained.insert(mirror.copy.path());
                }
                Ok(()) => {}
            }
        }
        for folder in &plan.retained {
            let present = self.store.list(folder).await?.into_keys();
            self.manifest
                .files
                .extend(present.filter(|it| !it.ends_with(".json")));
        }
        let sent = self.send_images().await?;
        let lacking = incomplete_images(self.state, |digest| sent.contains(digest));
        plan.problems.extend(
            lacking
                .iter()
                .map(|name| format!("the image {name} is missing or damaged on the nodes")),
        );
        let entry = OffSiteEntry::new(
            &self.folder,
            self.now,
            self.state.applied_index(),
            plan.problems.is_empty(),
        );
        self.send_state(backup.clone(), &entry).await?;
        self.manifest.problems.clone_from(&plan.problems);
        self.write_encrypted(&entry.path(), serde_json::to_vec(&self.manifest)?.into())
            .await?;
        if let Err(error) = self.delete_expired().await {
            tracing::warn!(%error, "expired off-site backups were not deleted");
        }
        Ok(())
    }

    /// Whether a file's verification has become due since the last attempt.
    fn is_verification_due(&self, path: &str) -> bool {
        let offset = u64::from_le_bytes(
            *Sha256::digest(path)
                .first_chunk()
                .expect("SHA-256 has 32 bytes"),
        ) % VERIFY_EVERY_MS;
        let period = |at: Millis| (at.0 + offset) / VERIFY_EVERY_MS;
        self.settings.verifies_all
            || self
                .settings
                .attempted_at
                .is_some_and(|last| period(last) != period(self.now))
    }

    /// Whether a file that is present passes `check`, or is not due for a check.
    async fn is_sound(
        &self,
        path: &str,
        check: impl FnOnce(&[u8]) -> bool + Send + 'static,
    ) -> io::Result<bool> {
        if !self.is_verification_due(path) {
            return Ok(true);
        }
        let file = self.store.read_all(path).await?;
        let is_sound = blocking(move || Ok(check(&file))).await?;
        if !is_sound {
            tracing::error!(
                path,
                "a file of the off-site backup is damaged, and is sent again"
            );
        }
        Ok(is_sound)
    }

    /// Snapshots are listed first and copied last, so the copy never has a snapshot without its data.
    async fn copy_repository(
        &mut self,
        Mirror {
            source,
            copy,
            snapshots,
        }: &Mirror,
    ) -> io::Result<()> {
        let mut files = Vec::new();
        for directory in ["snapshots", "index", "data", "keys", CONFIG] {
            files.extend(
                self.registry
                    .list_files(self.state, source, directory)
                    .await?,
            );
        }
        // If the destination's key cannot delete, a damaged file that was set aside still exists at its original path. Skip it.
        if matches!(source, Location::External(..)) {
            let damaged = self
                .registry
                .list_files(self.state, source, DAMAGED)
                .await?;
            files.retain(|(path, _)| !damaged.contains_key(&damaged_path(path)));
        }
        if let Some(id) = snapshots
            .iter()
            .find(|id| files.iter().all(|(path, _)| !path.ends_with(*id)))
        {
            return Err(io::Error::new(
                ErrorKind::NotFound,
                format!("the snapshot {id:.8} is missing"),
            ));
        }
        self.store.describe(copy).await?;
        let folder = copy.path();
        let present = self.store.list(&folder).await?;
        for (path, size) in files.into_iter().rev() {
            let stored = stored_path(&folder, &path)?;
            self.manifest.files.insert(stored.clone());
            let name = path.clone();
            if path != CONFIG
                && present.get(&stored) == Some(&size)
                && self
                    .is_sound(&stored, move |file| is_intact(&name, file))
                    .await?
            {
                continue;
            }
            let (true, data) = self.registry.read_checked(source, &path).await? else {
                return Err(io::Error::other(format!(
                    "the file {path} is damaged; run `quorate volume verify` with --all"
                )));
            };
            // A repository that was lost and created again has another `config`.
            if path != CONFIG
                || if_present(self.store.read_all(&stored).await)?.as_ref() != Some(&data)
            {
                self.store.write(&stored, data).await?;
            }
        }
        Ok(())
    }

    /// Returns the digests of the blobs that the destination has.
    async fn send_images(&mut self) -> io::Result<BTreeSet<String>> {
        let present = self.store.list(&format!("{}/images", self.folder)).await?;
        let of_volumes = volume_blobs(self.state);
        let is_used = |digest: &Digest| {
            self.state
                .table()
                .referrer(&RowKey::new(Blob::KIND, digest.as_str()))
                .is_some()
        };
        let blobs = Vec::from_iter(
            records(self.state)
                .filter(|(digest, _)| !of_volumes.contains_key(digest) && is_used(digest)),
        );
        let mut sent = BTreeSet::from_iter(of_volumes.keys().map(ToString::to_string));
        for (digest, blob) in blobs {
            let parts = image_parts(&self.folder, &self.keychain, &digest, blob.size);
            let mut lacking = BTreeSet::new();
            for path in &parts {
                let keychain = Arc::clone(&self.keychain);
                if !present.contains_key(path)
                    || !self
                        .is_sound(path, move |file| decrypt(&keychain, file).is_ok())
                        .await?
                {
                    lacking.insert(path);
                }
            }
            if lacking.is_empty()
                || self
                    .send_blob((&digest, blob.size), &parts, &lacking)
                    .await?
            {
                sent.insert(digest.to_string());
            }
            self.manifest.files.extend(parts);
        }
        Ok(sent)
    }

    /// Returns false if the nodes have no intact copy. The blob is hashed first, so that an interrupted upload can go on with the parts it lacks.
    async fn send_blob(
        &self,
        (digest, size): (&Digest, u64),
        parts: &[String],
        lacking: &BTreeSet<&String>,
    ) -> io::Result<bool> {
        let read = async |number: usize| {
            let start = number as u64 * PART_BYTES;
            let content = self
                .registry
                .store
                .read(digest, size, start..size.min(start + PART_BYTES))
                .await
                .map_err(io_error)?;
            io::Result::Ok(Bytes::from(
                content
                    .try_collect::<Vec<_>>()
                    .await
                    .map_err(io_error)?
                    .concat(),
            ))
        };
        let mut hasher = Sha256::new();
        for number in 0..parts.len() {
            let Ok(data) = read(number).await else {
                return Ok(false);
            };
            hasher = blocking(|| Ok(hasher.chain_update(data))).await?;
        }
        if digest.is_sha256() && Digest::from_hash(&hasher.finalize()) != *digest {
            return Ok(false);
        }
        for (number, path) in parts.iter().enumerate() {
            if lacking.contains(path) {
                self.write_encrypted(path, read(number).await?).await?;
            }
        }
        Ok(true)
    }

    async fn send_state(&mut self, backup: Backup, entry: &OffSiteEntry) -> io::Result<()> {
        let file = blocking(move || {
            let mut file = Vec::new();
            backup.write(&mut file).map(|_| Bytes::from(file))
        })
        .await?;
        for (number, part) in file.chunks(PART_BYTES as usize).enumerate() {
            let path = format!("{}/state/{}.{number}", self.folder, entry.name);
            self.write_encrypted(&path, file.slice_ref(part)).await?;
            self.manifest.state.push(path);
        }
        Ok(())
    }

    async fn write_encrypted(&self, path: &str, plain: Bytes) -> io::Result<()> {
        let keychain = Arc::clone(&self.keychain);
        self.store
            .write(path, blocking(move || encrypt(&keychain, &plain)).await?)
            .await
    }

    /// Deletes the files that only expired manifests name. Nothing is deleted while a kept manifest cannot be read.
    async fn delete_expired(&self) -> io::Result<()> {
        let all = self.store.entries(&self.folder).await?;
        let mut kept = kept(&all, self.settings.keep_daily);
        let since = self.settings.since;
        kept.extend(
            all.iter()
                .filter(|it| it.at.plus_ms(1000) <= since && self.now.since_ms(since) < GRACE_MS),
        );
        let expired = Vec::from_iter(all.iter().filter(|it| !kept.contains(it)));
        if expired.is_empty()
            || !self
                .store
                .remove(&format!("{}/backups/none", self.folder))
                .await?
        {
            return Ok(());
        }
        let mut needed = self.manifest.files.clone();
        for entry in kept {
            needed.extend(self.store.manifest(&self.keychain, entry).await?.files);
        }
        for entry in expired {
            let manifest = match self.store.manifest(&self.keychain, entry).await {
                Err(error) if error.kind() == ErrorKind::InvalidData => continue,
                other => other?,
            };
            // A deposed leader does not know what the new leader's backup needs.
            self.registry
                .current_state()
                .await
                .map_err(super::destinations::failed)?;
            // In reverse order, a repository's snapshots go before its index and its data.
            let unused = Vec::from_iter(
                manifest
                    .files
                    .into_iter()
                    .rev()
                    .filter(|it| !needed.contains(it)),
            );
            for path in manifest.state.iter().chain(&unused).chain([&entry.path()]) {
                self.store.remove(path).await?;
            }
        }
        Ok(())
    }
}
