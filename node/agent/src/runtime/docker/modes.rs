//! The modes of an engine that change what tasks can do.

use super::Docker;
use super::api::SystemInfo;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    SeLinux,
    Rootless,
    UsernsRemap,
    /// The engine is Podman, through its Docker-compatible API.
    Podman,
}

impl Mode {
    pub(super) fn all_of(info: &SystemInfo) -> Vec<Self> {
        let options = info.security_options.iter().flatten();
        let names = options.filter_map(|option| option.split(',').next()?.strip_prefix("name="));
        let modes = names.filter_map(|name| match name {
            "selinux" => Some(Self::SeLinux),
            "rootless" => Some(Self::Rootless),
            "userns" => Some(Self::UsernsRemap),
            _ => None,
        });
        modes.collect()
    }

    /// The limitation that this mode puts on tasks, and the advice for it.
    fn limit(self) -> (&'static str, &'static str) {
        match self {
            Self::SeLinux => (
                "Docker enforces SELinux, so containers cannot use a host path that has no label for them",
                "for a directory made for tasks, never a system one: chcon -R -t container_file_t PATH; for NFS: setsebool -P virt_use_nfs on",
            ),
            Self::Rootless => (
                "Docker is rootless, so tasks get no addresses, names, metadata or role credentials",
                "run the agent as root with the system's Docker",
            ),
            Self::Podman => (
                "the engine is Podman, whose bridge exists only while containers run, so tasks get no addresses or names",
                "install Docker",
            ),
            Self::UsernsRemap => (
                "Docker remaps user ids, so it refuses tasks with the host's network or process ids, and privileged ones",
                r#"remove "userns-remap" from /etc/docker/daemon.json, or keep such tasks off this machine with a placement constraint"#,
            ),
        }
    }
}

impl Docker {
    pub(super) fn modes(&self) -> Vec<Mode> {
        Mode::all_of(&self.info)
    }

    pub(crate) async fn limits(&self) -> Vec<(&'static str, &'static str)> {
        let components = self
            .engine
            .version()
            .await
            .ok()
            .and_then(|it| it.components);
        let is_podman = components
            .iter()
            .flatten()
            .any(|one| one.name.starts_with("Podman"));
        let modes = self
            .modes()
            .into_iter()
            .chain(is_podman.then_some(Mode::Podman));
        modes.map(Mode::limit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_read_from_the_security_options() {
        let of = |options: &[&str]| {
            Mode::all_of(&SystemInfo {
                security_options: Some(options.iter().map(|it| (*it).to_owned()).collect()),
                ..SystemInfo::default()
            })
        };
        assert_eq!(
            of(&[
                "name=apparmor",
                "name=seccomp,profile=builtin",
                "name=cgroupns"
            ]),
            []
        );
        assert_eq!(
            of(&["name=seccomp,profile=builtin", "name=selinux"]),
            [Mode::SeLinux]
        );
        assert_eq!(
            of(&["name=rootless", "name=userns"]),
            [Mode::Rootless, Mode::UsernsRemap]
        );
    }
}
