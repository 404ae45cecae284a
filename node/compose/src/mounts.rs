//! The mounts of a Compose service, and its named volumes.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_presentation::text;
use quorate_resources::task_definition::{
    ContainerDefinition, DockerVolume, MountPoint, STICKY_LABEL, Secret, Tmpfs, Volume,
};

use super::container::{signed, texts_by_key};
use super::item::{Item, Result};
use super::unnamed::{IS_OF_IMAGE, OWNER};
use super::{IMAGE_SOURCE, Reader, SOURCE_LABEL, external_name, plain, unique};

/// Prefixes of the mount types of network file systems.
const NETWORK_FILE_SYSTEMS: [&str; 7] = ["nfs", "cifs", "smb", "ceph", "gluster", "lustre", "fuse"];
const TMPFS_DEFAULT_MIB: u64 = 1024;

/// The mounts collected for one service.
#[derive(Default)]
pub(super) struct Mounts {
    pub(super) service: String,
    /// Whether the service is stateful or has at most one task, and so can have sticky volumes.
    has_own_volumes: bool,
    pub(super) written_targets: BTreeSet<String>,
    pub(super) volumes: Vec<Volume>,
    points: Vec<MountPoint>,
    tmpfs: Vec<Tmpfs>,
    pub(super) files: Vec<Secret>,
    /// Whether the service can write to a host path of its instance.
    pub(super) has_host_data: bool,
    pub(super) writes_named_volume: bool,
    /// The service's `user`, if that is a number.
    pub(super) uid: Option<u32>,
}

#[derive(Clone)]
pub(super) struct Mount {
    pub(super) item: Item,
    pub(super) target: String,
    pub(super) is_read_only: bool,
}

impl Mounts {
    pub(super) fn next_name(&self) -> String {
        format!("{}-mount-{}", plain(&self.service), self.points.len())
    }

    pub(super) fn add(&mut self, volume: Volume, mount: &Mount) {
        self.points.retain(|it| it.container_path != mount.target);
        self.points.push(MountPoint::new(
            &volume.name,
            &mount.target,
            mount.is_read_only,
        ));
        if !self.volumes.contains(&volume) {
            self.volumes.push(volume);
        }
    }
}

pub(super) fn sticky(name: &str, source: &str) -> Volume {
    let mut volume = Volume::sticky(name);
    volume.set_label(SOURCE_LABEL, source);
    volume
}

impl Reader {
    pub(super) fn mounts(
        &mut self,
        (service, has_own_volumes): (&str, bool),
        item: &mut Item,
        container: &mut ContainerDefinition,
    ) -> Result<Mounts> {
        let (mut mounts, mut volumes) = (
            Mounts {
                service: service.to_owned(),
                has_own_volumes,
                uid: container
                    .user
                    .split(':')
                    .next()
                    .and_then(|it| it.parse().ok()),
                ..Mounts::default()
            },
            item.take("volumes").items(),
        );
        // If two mounts have the same target, the later mount wins.
        volumes.reverse();
        volumes.retain(|it| mounts.written_targets.insert(text(&it.value, "/target")));
        for volume in volumes.into_iter().rev() {
            self.volume(volume, &mut mounts)?;
        }
        for one in item.take("tmpfs").items() {
            let text = one.required()?;
            let (path, options) = text.split_once(':').unwrap_or((&text, ""));
            let (sizes, options): (Vec<&str>, Vec<&str>) = options
                .split_terminator(',')
                .partition(|option| option.starts_with("size="));
            let size = Item {
                value: sizes.first().map(|size| &size["size=".len()..]).into(),
                ..one
            };
            mounts.tmpfs.push(Tmpfs {
                container_path: path.to_owned(),
                size: signed(size.mib()?.unwrap_or(TMPFS_DEFAULT_MIB)),
                mount_options: options.into_iter().map(str::to_owned).collect(),
            });
        }

        for section in ["secrets", "configs"] {
            for one in item.take(section).items() {
                self.secret(section, one, &mut mounts)?;
            }
        }
        self.add_mount_points(&mounts);
        container.mount_points.clone_from(&mounts.points);
        container.secrets.clone_from(&mounts.files);
        container.linux_parameters.tmpfs.clone_from(&mounts.tmpfs);
        Ok(mounts)
    }

    /// Adds the mount points of nested mounts to read-only seeds, because Docker cannot create them in a read-only directory.
    fn add_mount_points(&mut self, mounts: &Mounts) {
        for outer in &mounts.points {
            let Some(seed) = self
                .project
                .seeds
                .get_mut(&outer.source_volume)
                .filter(|it| !it.is_data)
            else {
                continue;
            };
            let volumes = mounts
                .points
                .iter()
                .filter(|inner| *inner != outer)
                .map(|inner| &inner.container_path);
            let directories = volumes
                .chain(mounts.tmpfs.iter().map(|tmpfs| &tmpfs.container_path))
                .map(|target| (target, false));
            for (target, is_secret) in
                directories.chain(mounts.files.iter().map(|file| (&file.name, true)))
            {
                let Ok(below) = Path::new(target).strip_prefix(&outer.container_path) else {
                    continue;
                };
                seed.mount_points.insert(below.to_owned());
                if is_secret
                    || self
                        .extensions
                        .sub_paths
                        .get(target)
                        .is_some_and(|it| it == super::Seed::FILE)
                {
                    seed.mounted_files.extend([below.to_owned()]);
                }
            }
        }
    }

    fn volume(&mut self, mut item: Item, mounts: &mut Mounts) -> Result<()> {
        let mount = Mount {
            target: item.take("target").required()?,
            is_read_only: item.take("read_only").is_true()?,
            item: item.clone(),
        };
        let (source, [mut tmpfs, mut bind, mut volume]) = (
            item.take("source").text()?.unwrap_or_default(),
            ["tmpfs", "bind", "volume"].map(|key| item.take(key)),
        );
        match item.take("type").text()?.as_deref().unwrap_or("volume") {
            "tmpfs" => {
                let size = tmpfs.take("size").mib()?.unwrap_or(TMPFS_DEFAULT_MIB);
                mounts.tmpfs.push(Tmpfs {
                    container_path: mount.target.clone(),
                    size: signed(size),
                    mount_options: Vec::new(),
                });
            }
            "bind" if source.is_empty() => {
                return Err(item.error("the source is empty; is its variable set?"));
            }
            "bind" => {
                if !source.starts_with('/') {
                    // The SELinux option is not needed, because Docker labels volumes itself.
                    bind.take("selinux");
                    if !bind.take("create_host_path").is_not_false()?
                        && !self.local_path(&source).exists()
                    {
                        return Err(item.error(format!("{source} does not exist")));
                    }
                }
                bind.take("create_host_path");
                self.note_propagation(&mut bind, &mount);
                self.bind(&source, &mount, mounts)?;
            }
            "volume" if !source.is_empty() => {
                bind.take("selinux");
                self.extensions.sub_paths.extend(
                    volume
                        .take("subpath")
                        .text()?
                        .map(|part| (mount.target.clone(), part)),
                );
                mounts.writes_named_volume |= !mount.is_read_only;
                mounts.add(self.named_volume(&source, &item)?, &mount);
            }
            "volume" if mounts.has_own_volumes || item.value[OWNER] != mounts.service => {
                mounts.add(self.anonymous_volume(&mut item, &mount)?, &mount);
            }
            "volume" => {
                self.project
                    .notes
                    .differs(&item, "each replica starts with its own empty volume");
                mounts.add(Volume::of_task(mounts.next_name()), &mount);
            }
            other => return Err(item.error(format!("the type {other} is not supported"))),
        }
        [tmpfs, bind, volume, item]
            .into_iter()
            .for_each(|rest| self.project.notes.rest(rest));
        Ok(())
    }

    fn note_propagation(&mut self, bind: &mut Item, mount: &Mount) {
        if !mount.is_read_only
            && !matches!(
                bind.value["propagation"].as_str(),
                None | Some("private" | "rprivate")
            )
        {
            let why = "not applied, so a later mount below it is not shared";
            self.project.notes.risk(&bind.take("propagation"), why);
        }
    }

    /// The sticky volume for a mount without a source, named after its owner and target.
    fn anonymous_volume(&self, item: &mut Item, mount: &Mount) -> Result<Volume> {
        let name = format!(
            "{}_{}",
            self.project.name,
            unique(&format!(
                "{}:{}",
                item.take(OWNER).required()?,
                mount.target
            ))
        );
        let source = if item.value[IS_OF_IMAGE] == true {
            IMAGE_SOURCE
        } else {
            "anonymous"
        };
        Ok(sticky(&name, source))
    }

    /// Translates a named volume. A local volume is sticky. A volume with another driver or a network file system is assumed to
    /// have the same content on every machine.
    fn named_volume(&mut self, source: &str, user: &Item) -> Result<Volume> {
        let mut item = self.declared("volumes", source, user)?;
        let (is_external, name) = external_name(&mut item)?;
        let given = name.or_else(|| is_external.then(|| source.to_owned()));
        let [name, in_docker] = [&self.project.name, &self.project.written_name].map(|project| {
            given
                .clone()
                .unwrap_or_else(|| format!("{project}_{source}"))
        });
        self.project.docker_volumes.insert(plain(&name), in_docker);
        if plain(&name) != name {
            self.project
                .notes
                .differs(&item, format!("named {}", plain(&name)));
        }
        let (driver, options, mut labels) = (
            item.take("driver").text()?,
            texts_by_key(item.take("driver_opts"))?,
            texts_by_key(item.take("labels"))?,
        );
        let option = |key| options.get(key).map_or("", String::as_str);
        if option("type") == "tmpfs" {
            self.project
                .notes
                .differs(&item, "each instance has its own tmpfs volume");
        }
        let is_remote = NETWORK_FILE_SYSTEMS
            .iter()
            .any(|it| option("type").starts_with(it));
        if driver.as_deref().is_none_or(|driver| driver == "local")
            && !is_remote
            && option("type") != "tmpfs"
        {
            if matches!(option("type"), "" | "none" | "bind")
                && !option("device").is_empty()
                && !option("device").starts_with('/')
            {
                return Err(item.error("the device must be an absolute path of the instance; mount a local directory in the service instead"));
            }
            labels.insert(STICKY_LABEL.to_owned(), "true".into());
        }
        let import = item.take(super::domains::KEY);
        if !import.value.is_null() {
            if is_external || !options.is_empty() || !labels.contains_key(STICKY_LABEL) {
                return Err(
                    import.error("a volume with external, driver or driver_opts cannot be filled")
                );
            }
            self.import(&plain(&name), import)?;
        }
        self.project.notes.rest(item);
        let docker = DockerVolume {
            scope: "shared".to_owned(),
            autoprovision: !is_external,
            driver: driver.unwrap_or_default(),
            driver_opts: options,
            labels,
            ..DockerVolume::default()
        };
        Ok(Volume {
            docker_volume_configuration: Some(docker),
            ..Volume::of_task(plain(&name))
        })
    }
}
