//! Turns a project into the specification that the cluster stores, with its origin and the fingerprints of its directories.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_operations::project::{Directory, Origin, Specification};
use sha2::{Digest as _, Sha256};
use walkdir::WalkDir;

use super::{Project, Seed, Service, binds, domains, merge, text_file};

/// A directory with more content is compared by the sizes and times of its files, so that `up` stays fast.
pub const CONTENT_BYTES_MAX: u64 = 256 << 20;
/// A directory with more entries cannot be uploaded, so the other entries are not looked at.
const ENTRIES_MAX: usize = 1_000_000;

/// Returns [`Directory::fingerprint`] and [`Directory::permissions`]. The fingerprint leaves out what differs between checkouts:
/// owners, `.git`, and all modes except whether a file is executable.
fn hashes(path: &Path, seed: Option<&Seed>) -> io::Result<[String; 2]> {
    let finish = |it: Sha256| hex::encode(&it.finalize()[..16]);
    let owner_and_mode = |it: &fs::Metadata| format!("{} {} {}\0", it.uid(), it.gid(), it.mode());
    let mut permissions = Sha256::new();
    permissions.update(
        path.metadata()
            .as_ref()
            .map(owner_and_mode)
            .unwrap_or_default(),
    );
    let mut hasher = Sha256::new();
    if let Some(copy) = seed.filter(|it| !it.is_data) {
        hasher.update(format!("{:?} {:?}", copy.mount_points, copy.mounted_files));
    }
    if binds::is_empty(path) {
        return Ok([hasher, permissions].map(finish));
    }
    let mount_points = seed.map(|it| it.mount_points.clone()).unwrap_or_default();
    let root = path.canonicalize()?;
    let name = |path: &Path| path.strip_prefix(&root).unwrap_or(path).to_owned();
    let entries = WalkDir::new(&root)
        .min_depth(root.is_dir().into())
        .sort_by_file_name()
        .into_iter()
        .filter_entry(|it| it.file_name() != ".git" && !mount_points.contains(&name(it.path())))
        .take(ENTRIES_MAX)
        .map(walked)
        .collect::<Result<Vec<_>, _>>()?;
    let bytes = entries
        .iter()
        .filter(|it| it.0.is_file())
        .map(|it| it.0.len())
        .fold(0, u64::saturating_add);
    let mut piece = vec![0; 1 << 16];
    for (metadata, path) in entries {
        let name = name(&path);
        permissions.update(owner_and_mode(&metadata));
        if metadata.is_dir() {
            hasher.update(format!("{}\0directory\0", name.display()));
        } else if metadata.is_symlink() {
            hasher.update(format!(
                "{}\0link {}\0",
                name.display(),
                path.read_link()?.display()
            ));
        } else if metadata.is_file() {
            hasher.update(format!(
                "{}\0{} {}\0",
                name.display(),
                metadata.len(),
                metadata.mode() & 0o100
            ));
            if bytes > CONTENT_BYTES_MAX {
                hasher.update(format!("{} {}\0", metadata.mtime(), metadata.mtime_nsec()));
                continue;
            }
            let mut file = File::open(path)?.take(metadata.len());
            while let length @ 1.. = file.read(&mut piece)? {
                hasher.update(&piece[..length]);
            }
        }
    }
    Ok([hasher, permissions].map(finish))
}

/// The metadata and the path of an entry that `WalkDir` found. An error names the path and the cause.
pub fn walked(
    found: Result<walkdir::DirEntry, walkdir::Error>,
) -> io::Result<(fs::Metadata, PathBuf)> {
    let named = |path: &Path, cause: &io::Error| {
        io::Error::new(cause.kind(), format!("{}: {cause}", path.display()))
    };
    let entry = found.map_err(|error| match error.path().zip(error.io_error()) {
        Some((path, cause)) => named(path, cause),
        None => error.into(),
    });
    let path = entry?.into_path();
    let metadata = path
        .symlink_metadata()
        .map_err(|cause| named(&path, &cause))?;
    Ok((metadata, path))
}

/// Reduces a Git URL to `HOST/PATH`, without the credentials that the URL may contain.
fn remote_name(url: &str) -> String {
    let address = url.split_once("://").map_or(url, |it| it.1);
    let address = address.rsplit('@').next().unwrap_or_default();
    let separator = if url.contains("://") { '/' } else { ':' };
    let (host, path) = address.split_once(separator).unwrap_or(("", address));
    let host = host.split(':').next().unwrap_or_default().to_lowercase();
    let path = path
        .split('?')
        .next()
        .unwrap_or_default()
        .trim_matches('/')
        .trim_end_matches(".git");
    format!("{host}/{path}")
}

/// The Git remote `origin`, followed by the directory's path in the repository.
fn repository(directory: &Path) -> Option<String> {
    let root = directory.ancestors().find(|it| it.join(".git").exists())?;
    let mut git = root.join(".git");
    // In a submodule or a linked work tree, files point to the real directory.
    if let Ok(link) = text_file::text(&git) {
        git = root.join(link.strip_prefix("gitdir:")?.trim());
    }
    if let Ok(common) = text_file::text(&git.join("commondir")) {
        git.push(common.trim());
    }
    let config = text_file::text(&git.join("config")).ok()?;
    let section = config
        .split_once("[remote \"origin\"]")?
        .1
        .lines()
        .map(str::trim);
    let url = section
        .take_while(|it| !it.starts_with('['))
        .find_map(|it| it.strip_prefix("url")?.trim().strip_prefix('='))?;
    let name = format!(
        "{}/{}",
        remote_name(url.trim()),
        directory.strip_prefix(root).ok()?.display()
    );
    Some(name.trim_end_matches('/').to_owned())
}

/// The inode and its time of birth. The inode alone is reused as soon as a directory is deleted.
fn directory_id(directory: &Path) -> Option<String> {
    let found = fs::metadata(directory).ok()?;
    let born = found
        .created()
        .ok()?
        .duration_since(std::time::UNIX_EPOCH)
        .ok()?;
    (!born.is_zero()).then(|| format!("{}-{}", found.ino(), born.as_nanos()))
}

fn relative(path: &Path, directory: &Path) -> String {
    let path = merge::clean(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    match path.strip_prefix(directory).unwrap_or(&path) {
        same if same.as_os_str().is_empty() => ".".to_owned(),
        other => other.display().to_string(),
    }
}

pub(super) fn origin(directory: &Path, files: &BTreeSet<PathBuf>) -> Origin {
    let name = |file: &PathBuf| {
        let file = PathBuf::from(relative(file, directory));
        let outside = directory
            .ancestors()
            .enumerate()
            .find_map(|(depth, above)| Some((depth, file.strip_prefix(above).ok()?)));
        let (depth, rest) = outside.unwrap_or((0, &file));
        format!("{}{}", "../".repeat(depth), rest.display())
    };
    Origin {
        machine: String::new(),
        directory: directory.display().to_string(),
        directory_id: directory_id(directory).unwrap_or_default(),
        repository: repository(directory).unwrap_or_default(),
        files: files.iter().map(name).collect(),
    }
}

impl Project {
    /// Whether the deployed project of this name seems to be another application than these files describe.
    pub fn is_other_application(
        &self,
        machine: &str,
        deployed: &quorate_operations::project::Project,
    ) -> bool {
        let own = Origin {
            machine: machine.to_owned(),
            ..self.origin.clone()
        };
        let origins = || deployed.versions.iter().map(|it| &it.origin);
        let is_known = |it: &Origin| {
            it.is_same_checkout(&own)
                || !own.repository.is_empty() && it.repository == own.repository
        };
        let has = |family: &String| {
            self.disabled.contains(family) || self.services.iter().any(|it| it.family == *family)
        };
        !origins().any(is_known)
            && origins().any(|it| {
                it.is_other_repository(&own) || !deployed.services.iter().all(|it| has(&it.family))
            })
    }

    /// The specification, with images and secrets under their names in the file. This reads the mounted directories.
    pub fn specification(&self, machine: &str) -> Specification {
        let directory = |path: &Path, seed: Option<&Seed>| {
            let [fingerprint, permissions] = hashes(path, seed).unwrap_or_default();
            Directory {
                path: relative(path, Path::new(&self.origin.directory)),
                is_empty: binds::is_empty(path),
                fingerprint,
                permissions,
                has_seed: seed.is_some(),
                image: None,
            }
        };
        let seeded = self
            .seeds
            .iter()
            .map(|(name, it)| (name.clone(), directory(&it.path, Some(it))));
        let empty = self
            .empty_paths
            .iter()
            .map(|(name, path)| (name.clone(), directory(path, None)));
        Specification {
            origin: Origin {
                machine: machine.to_owned(),
                ..self.origin.clone()
            },
            services: self.services.clone(),
            disabled: self.disabled.clone(),
            networks: self.networks.clone(),
            directories: seeded.chain(empty).collect(),
            variables: self.variables.clone(),
            env_file_keys: self.env_file_keys.clone(),
        }
    }

    /// The service in whose tasks a Compose service runs.
    pub fn service_of(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|it| domains::runs(it, name))
    }

    /// The services that the cluster may deploy for the named Compose services: these services, their dependencies, and the services
    /// that share a directory with any of them. Without names, these are all services.
    pub fn selected(&self, names: &BTreeSet<String>) -> Vec<&Service> {
        let directories = |service: &Service| {
            let volumes = service.definition.volumes.iter().map(|it| it.name.clone());
            BTreeSet::from_iter(volumes.filter(|it| self.seeds.contains_key(it)))
        };
        let is_named = |service: &&Service| {
            names.is_empty() || names.iter().any(|it| domains::runs(service, it))
        };
        let (mut selected, mut others): (Vec<_>, Vec<_>) = self.services.iter().partition(is_named);
        for place in 0..self.services.len() {
            let Some(&service) = selected.get(place) else {
                break;
            };
            let own = directories(service);
            selected.extend(others.extract_if(.., |other| {
                service.depends_on.iter().any(|it| it.name == other.name)
                    || !own.is_disjoint(&directories(other))
            }));
        }
        selected
    }
}
