//! The layout of off-site backups, their retention, and how a restore reads them.
//!
//! ```text
//! control.plane/KEY-ORIGIN-OWNER/backups/TIME-INDEX   the manifest, which is written last and names every file that the backup needs
//! control.plane/KEY-ORIGIN-OWNER/state/TIME-INDEX.N   the parts of the state's backup
//! control.plane/KEY-ORIGIN-OWNER/images/NAME.N        the parts of the registry's blobs
//! CLUSTER/VOLUME-HASH[.OWNER].copy/                   the copy of a volume's restic repository
//! ```
//!
//! Each manifest and each part is encrypted with the key file. A cluster deletes only files that its own manifests name.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use quorate_blobstore::{BlobError, Digest, Directory, records};
use quorate_core::{Millis, State};
use quorate_services::keychain::{Encryptor, Keychain, decrypted_with};
use quorate_services::records::Record;
use quorate_services::volumes::off_site::{Found, copy_of};
use quorate_services::volumes::ownership::identity;
use quorate_services::volumes::policy::BLOB_STORE;
use quorate_services::volumes::repository::{StoredFiles, layout};
use quorate_services::volumes::rows::Volume;
use serde::{Deserialize, Serialize};

use super::{DestinationClient, if_present};

/// The top folder of off-site backups. It cannot collide with an ECS cluster's folder, because cluster names have no dots.
pub(crate) const TOP: &str = "control.plane";
/// A part is sent in one request, which has to end within two minutes.
pub(crate) const PART_BYTES: u64 = 4 << 20;
pub(crate) const FORMAT: u32 = 1;
const TIME: &str = "%Y%m%dT%H%M%SZ";
const INCOMPLETE: &str = "-incomplete";
const NEWEST_KEPT: usize = 3;
const HOURS_KEPT: usize = 24;
/// When two clusters have run side by side, a restore trusts the cluster that has gone on alone for this long.
const ALONE_MS: u64 = 7 * 86_400_000;

/// What one off-site backup consists of.
#[derive(Default, Serialize, Deserialize)]
pub struct Manifest {
    pub(crate) format: u32,
    /// The paths of the state's parts, in order.
    pub(crate) state: Vec<String>,
    /// The paths of the images' parts and of the volumes' files.
    pub(crate) files: BTreeSet<String>,
    /// What the backup lacks.
    pub problems: Vec<String>,
}

/// One off-site backup, as the name of its manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffSiteEntry {
    /// The folder of the cluster that sent it.
    pub folder: String,
    /// The manifest's file name, which begins with the backup's time.
    pub name: String,
    /// The backup's time, rounded down to whole seconds.
    pub(crate) at: Millis,
    /// The log index, which orders the backups of one cluster even after a clock jump.
    index: u64,
}

impl OffSiteEntry {
    pub(crate) fn new(folder: &str, at: Millis, index: u64, is_complete: bool) -> Self {
        let suffix = if is_complete { "" } else { INCOMPLETE };
        Self {
            folder: folder.to_owned(),
            name: format!(
                "{}-{index}{suffix}",
                crate::clock::timestamp(at).strftime(TIME)
            ),
            index,
            at: Millis(at.0 / 1000 * 1000),
        }
    }

    fn parse(path: &str) -> Option<Self> {
        let (folder, name) = path.rsplit_once("/backups/")?;
        let (time, index) = name.trim_end_matches(INCOMPLETE).split_once('-')?;
        let time = jiff::civil::DateTime::strptime(TIME, time).ok()?;
        let at = jiff::tz::Offset::UTC.to_timestamp(time).ok()?;
        Some(Self {
            at: Millis(at.as_millisecond().try_into().ok()?),
            folder: folder.to_owned(),
            name: name.to_owned(),
            index: index.parse().ok()?,
        })
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/backups/{}", self.folder, self.name)
    }

    fn is_complete(&self) -> bool {
        !self.name.ends_with(INCOMPLETE)
    }

    /// Differs between clusters that were founded separately with one key file.
    fn origin(&self) -> &str {
        self.folder.split('-').nth(1).unwrap_or_default()
    }

    /// When the cluster that sent the backup was itself restored.
    fn restored_at(&self) -> Option<Millis> {
        self.folder.split('-').nth(2)?.parse().ok().map(Millis)
    }

    /// The name, and the cluster that sent the backup.
    #[must_use]
    pub fn description(&self) -> String {
        match self.restored_at() {
            Some(at) => format!(
                "{} (from the cluster restored at {:.0})",
                self.name,
                crate::clock::timestamp(at)
            ),
            None => format!(
                "{} (from the original cluster {})",
                self.name,
                self.origin()
            ),
        }
    }
}

/// The newest backup of each cluster that a restore could mean. There are several if clusters were founded with one key file, or have run side by side.
#[must_use]
pub fn candidates(newest_first: &[OffSiteEntry]) -> Vec<&OffSiteEntry> {
    let mut seen = BTreeSet::new();
    let competes = |it: &&OffSiteEntry| {
        let newest = &newest_first[0];
        *it == newest
            || it.origin() != newest.origin()
            || Some(it.at) > newest.restored_at() && newest.at.since_ms(it.at) < ALONE_MS
    };
    newest_first
        .iter()
        .filter(|it| seen.insert(&it.folder))
        .filter(competes)
        .collect()
}

/// The folder that the cluster with this state owns.
pub(crate) fn folder_of(state: &State, keychain: &Keychain) -> String {
    format!(
        "{TOP}/{}-{}-{}",
        keychain.fingerprint(),
        state.origin(),
        identity(state).id
    )
    .trim_end_matches('-')
    .to_owned()
}

/// The paths of a blob's parts. They do not contain the digest, which would reveal the public images that the cluster has.
pub(crate) fn image_parts(
    folder: &str,
    keychain: &Keychain,
    digest: &Digest,
    size: u64,
) -> Vec<String> {
    let name = hex::encode(&keychain.derive(&format!("off-site blob {digest}"))[..16]);
    (0..size.div_ceil(PART_BYTES))
        .map(|part| format!("{folder}/images/{name}.{part}"))
        .collect()
}

/// The blobs that are files of volumes' repositories, with the paths of their off-site copies.
pub(crate) fn volume_blobs(state: &State) -> BTreeMap<Digest, String> {
    let mut paths = BTreeMap::new();
    for volume in Record::<Volume>::list(state, "") {
        let files = StoredFiles::of(&volume);
        let copy = copy_of(state, &volume, BLOB_STORE).path();
        paths.extend(files.list(state, "").keys().filter_map(|path| {
            Some((
                files.get(state, path)?.0,
                format!("{copy}/{}", layout(path)?),
            ))
        }));
    }
    paths
}

pub(crate) fn encrypt(keychain: &Keychain, plain: &[u8]) -> io::Result<Bytes> {
    let mut file = Vec::new();
    let mut encryptor = Encryptor::new(keychain, &mut file)?;
    encryptor.write_all(plain)?;
    encryptor.finish()?;
    Ok(file.into())
}

pub(crate) fn decrypt(keychain: &Keychain, file: &[u8]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    decrypted_with(file, keychain)?.read_to_end(&mut plain)?;
    Ok(plain)
}

/// The backups of one cluster that retention keeps: the newest few, and the last of each recent hour and day that has any.
/// An incomplete backup displaces no complete backup, and is kept only until the next complete one.
pub(crate) fn kept(newest_first: &[OffSiteEntry], keep_daily: usize) -> Vec<&OffSiteEntry> {
    let incomplete = Vec::from_iter(newest_first.iter().take_while(|it| !it.is_complete()));
    let complete = Vec::from_iter(newest_first.iter().filter(|it| it.is_complete()));
    let mut names = BTreeSet::new();
    for series in [incomplete, complete] {
        for (digits, count) in [
            (usize::MAX, NEWEST_KEPT),
            ("YYYYMMDDTHH".len(), HOURS_KEPT),
            ("YYYYMMDD".len(), keep_daily),
        ] {
            let periods = series.chunk_by(|one, next| {
                one.name
                    .bytes()
                    .take(digits)
                    .eq(next.name.bytes().take(digits))
            });
            names.extend(periods.take(count).map(|period| &period[0].name));
        }
    }
    newest_first
        .iter()
        .filter(|it| names.contains(&it.name))
        .collect()
}

impl DestinationClient {
    /// The backups in one cluster's folder, the newest first.
    pub(crate) async fn entries(&self, folder: &str) -> io::Result<Vec<OffSiteEntry>> {
        let mut entries = Vec::from_iter(
            self.list(&format!("{folder}/backups"))
                .await?
                .keys()
                .filter_map(|path| OffSiteEntry::parse(path)),
        );
        entries.sort_by_key(|it| std::cmp::Reverse((it.index, it.name.clone())));
        Ok(entries)
    }

    /// The off-site backups of the deployment that has this key file, the newest first. Fails if there is none.
    pub async fn off_site_backups(&self, keychain: &Keychain) -> io::Result<Vec<OffSiteEntry>> {
        let folders = self.folders(TOP).await?;
        let mut by_cluster = Vec::new();
        for folder in folders
            .iter()
            .filter(|it| it.starts_with(keychain.fingerprint()))
        {
            by_cluster.push(self.entries(&format!("{TOP}/{folder}")).await?);
        }
        by_cluster
            .sort_by_key(|entries| std::cmp::Reverse(entries.first().map(|it| it.name.clone())));
        let others = BTreeSet::from_iter(
            folders
                .iter()
                .filter_map(|it| it.split('-').next())
                .filter(|it| *it != keychain.fingerprint()),
        );
        let why = match by_cluster.concat() {
            all if !all.is_empty() => return Ok(all),
            _ if others.is_empty() => "there is no off-site backup there. Use the URL that was given to `quorate backup offsite`".to_owned(),
            _ => format!("the off-site backups there were made with another key file. Their key file has the fingerprint {}, and the given key file has {}", Vec::from_iter(others).join(" or "), keychain.fingerprint()),
        };
        Err(io::Error::new(io::ErrorKind::NotFound, why))
    }

    /// Lists the off-site backups for the status of the cluster with this state.
    pub(crate) async fn find_related(
        &self,
        state: &State,
        keychain: &Keychain,
    ) -> io::Result<Found> {
        let mut all = if_present(self.off_site_backups(keychain).await)?.unwrap_or_default();
        let (origin, own) = (state.origin(), folder_of(state, keychain));
        all.retain(|it| it.origin() == origin);
        Ok(Found {
            complete_at: all
                .iter()
                .filter(|it| it.is_complete())
                .map(|it| it.at)
                .max(),
            other_writer: all
                .into_iter()
                .filter(|it| it.folder != own)
                .map(|it| (it.at, it.folder))
                .max(),
        })
    }

    async fn read_encrypted(&self, keychain: &Keychain, path: &str) -> io::Result<Vec<u8>> {
        decrypt(keychain, &self.read_all(path).await?)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{path}: {error}")))
    }

    /// Fails with `InvalidData` if the manifest is damaged, or needs a key that the key file lacks.
    pub async fn manifest(
        &self,
        keychain: &Keychain,
        entry: &OffSiteEntry,
    ) -> io::Result<Manifest> {
        let manifest: Manifest =
            serde_json::from_slice(&self.read_encrypted(keychain, &entry.path()).await?)?;
        if manifest.format > FORMAT {
            return Err(io::Error::other(
                "a newer release of Quorate wrote this backup; install that release",
            ));
        }
        Ok(manifest)
    }

    /// The decrypted backup of the state.
    pub async fn read_state(
        &self,
        keychain: &Keychain,
        manifest: &Manifest,
    ) -> io::Result<Vec<u8>> {
        let mut backup = Vec::new();
        for path in &manifest.state {
            backup.extend(self.read_encrypted(keychain, path).await?);
        }
        Ok(backup)
    }

    /// Downloads the blobs of `state` that `target` lacks, and calls `report` for each. A blob that is absent or damaged does not end the download.
    pub async fn fetch_blobs(
        &self,
        keychain: &Keychain,
        state: &State,
        target: &Directory,
        mut report: impl FnMut(&Digest, u64, io::Result<()>),
    ) -> io::Result<()> {
        let folder = folder_of(state, keychain);
        let of_volumes = volume_blobs(state);
        for (digest, blob) in records(state).filter(|(digest, blob)| !target.has(digest, blob.size))
        {
            let download = async {
                let mut writer = target.create(blob.size).map_err(io::Error::other)?;
                if let Some(path) = of_volumes.get(&digest) {
                    writer
                        .write(&self.read_all(path).await?)
                        .map_err(io::Error::other)?;
                } else {
                    for path in image_parts(&folder, keychain, &digest, blob.size) {
                        writer
                            .write(&self.read_encrypted(keychain, &path).await?)
                            .map_err(io::Error::other)?;
                    }
                }
                writer.finish(&digest).map_err(|error| match error {
                    BlobError::WrongDigest(why) => io::Error::new(io::ErrorKind::InvalidData, why),
                    other => io::Error::other(other),
                })
            };
            match if_present(download.await) {
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                // Unused blobs are not sent. The caller names the images and volumes that lack a blob.
                Ok(None) => {}
                other => report(&digest, blob.size, other.map(drop)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of the backups that are kept, out of one every ten minutes for five days.
    fn kept_minutes(is_complete: fn(u64) -> bool) -> Vec<u64> {
        let minutes = (0..720).rev().map(|number| number * 10);
        let all = Vec::from_iter(minutes.map(|minute| {
            OffSiteEntry::new(
                "folder",
                Millis(minute * 60_000),
                minute,
                is_complete(minute),
            )
        }));
        assert!(
            all.iter()
                .all(|it| OffSiteEntry::parse(&it.path()).as_ref() == Some(it))
        );
        kept(&all, 3).iter().map(|it| it.index).collect()
    }

    #[test]
    fn the_newest_backups_and_the_last_of_each_hour_and_day_are_kept() {
        let hourly = (1..24).map(|hours| 7190 - hours * 60);
        assert_eq!(
            kept_minutes(|_| true),
            Vec::from_iter(
                [7190, 7180, 7170]
                    .into_iter()
                    .chain(hourly)
                    .chain([5750, 4310])
            )
        );
    }

    #[test]
    fn a_restore_asks_which_cluster_is_meant_if_two_have_run_side_by_side() {
        let (original, restored) = ("key-origin", "key-origin-0000000005000-abcdef");
        for (newest, other, count) in [
            ((restored, 9000), (original, 4000), 1),
            ((restored, 9000), (original, 6000), 2),
            ((original, 9000), (restored, 6000), 2),
            ((restored, 9000 + ALONE_MS), (original, 6000), 1),
            ((original, 9000), (original, 6000), 1),
            ((original, 9000 + ALONE_MS), ("key-unrelated", 6000), 2),
        ] {
            let all =
                [newest, other].map(|(folder, at)| OffSiteEntry::new(folder, Millis(at), at, true));
            assert_eq!(candidates(&all).len(), count, "{all:?}");
        }
    }

    #[test]
    fn incomplete_backups_displace_no_complete_backup() {
        assert!(kept_minutes(|minute| minute < 20).ends_with(&[4310, 10, 0]));
        assert_eq!(
            kept_minutes(|minute| minute == 0 || minute == 7190),
            [7190, 0]
        );
    }
}
