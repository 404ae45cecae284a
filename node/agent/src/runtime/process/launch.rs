//! Resolves a container's specification to an executable, arguments, an environment and a user on this host, and executes it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::Access;
use rustix::process::{Resource, Rlimit, setrlimit};

use crate::runtime::ContainerSpec;
use crate::runtime::options::Ulimit;

/// The image name that runs this executable's built-in sample application.
const SAMPLE_APP: &str = "quorate/sample-app";
/// Where NVIDIA's libraries look for the devices that a process may use.
const VISIBLE_GPUS: [&str; 2] = ["NVIDIA_VISIBLE_DEVICES", "CUDA_VISIBLE_DEVICES"];
/// The default `PATH`. A task does not inherit the agent's environment.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Values that must not be written to disk reach the shim and its children as variables with this prefix.
pub(super) const RESOLVED: &str = "QUORATE_RESOLVED_";

/// The variables that carry a container's secrets and other resolved values to its shim.
pub(super) fn resolved_variables(spec: &ContainerSpec) -> impl Iterator<Item = (String, &String)> {
    spec.resolved
        .environment
        .iter()
        .map(|(name, value)| (format!("{RESOLVED}{name}"), value))
}

/// In a child of the shim: puts what [`resolved_variables`] carried back into the specification.
pub(super) fn restore_resolved(spec: &mut ContainerSpec) {
    let carried = std::env::vars_os().filter_map(|(name, value)| {
        Some((
            name.to_str()?.strip_prefix(RESOLVED)?.to_owned(),
            value.into_string().ok()?,
        ))
    });
    spec.resolved.environment.extend(carried);
}

fn set_limit(limit: &Ulimit) -> Result<(), String> {
    let resource = match limit.name.as_str() {
        "core" => Resource::Core,
        "cpu" => Resource::Cpu,
        "data" => Resource::Data,
        "fsize" => Resource::Fsize,
        "locks" => Resource::Locks,
        "memlock" => Resource::Memlock,
        "msgqueue" => Resource::Msgqueue,
        "nice" => Resource::Nice,
        "nofile" => Resource::Nofile,
        "nproc" => Resource::Nproc,
        "rss" => Resource::Rss,
        "rtprio" => Resource::Rtprio,
        "rttime" => Resource::Rttime,
        "sigpending" => Resource::Sigpending,
        "stack" => Resource::Stack,
        other => return Err(format!("unknown ulimit {other}")),
    };
    // A negative limit is unlimited.
    let (current, maximum) = (
        u64::try_from(limit.soft_limit).ok(),
        u64::try_from(limit.hard_limit).ok(),
    );
    setrlimit(resource, Rlimit { current, maximum })
        .map_err(|error| format!("cannot set ulimit {}: {error}", limit.name))
}

/// Validates that `spec` can run on this host, before any files are created for it.
pub(super) fn check(spec: &ContainerSpec) -> Result<(), String> {
    ProcessLaunch::of(spec, Path::new("/")).map(|_| ())
}

/// Replaces this process with the container's command. Returns only on failure, with the reason.
pub(super) fn exec(spec: &ContainerSpec, work: &Path) -> String {
    let limits = spec.options.ulimits.iter();
    exec_launch(
        ProcessLaunch::of(spec, work)
            .and_then(|launch| limits.clone().try_for_each(set_limit).map(|()| launch)),
        work,
    )
}

/// Replaces this process with another command, in the container's directory and environment and as its user. Returns only on failure.
pub(super) fn exec_beside(spec: &ContainerSpec, argv: Vec<String>, work: &Path) -> String {
    exec_launch(ProcessLaunch::of_argv(spec, argv, work), work)
}

fn exec_launch(launch: Result<ProcessLaunch, String>, work: &Path) -> String {
    let launch = match launch {
        Ok(launch) => launch,
        Err(reason) => return reason,
    };
    reset_oom_score();
    let mut command = Command::new(&launch.executable);
    command.arg0(&launch.argv[0]).args(&launch.argv[1..]);
    command
        .env_clear()
        .envs(&launch.environment)
        .current_dir(&launch.directory);
    if let Some(user) = launch.user {
        // Let the user write to the work directory. If this fails, the task gets an error when it writes.
        let _ = std::os::unix::fs::chown(work, Some(user.uid), Some(user.gid));
        command.uid(user.uid).gid(user.gid);
    }
    let error = command.exec();
    format!("exec: {:?}: {error}", launch.argv[0])
}

/// Resets an inherited protection from the OOM killer, such as the agent's `OOMScoreAdjust=` in systemd. If a task kept that
/// protection, the kernel would kill a more important process instead.
fn reset_oom_score() {
    const SCORE: &str = "/proc/self/oom_score_adj";
    if fs::read_to_string(SCORE).is_ok_and(|score| score.starts_with('-')) {
        // Raising the score is always allowed.
        let _ = fs::write(SCORE, "0");
    }
}

struct ProcessLaunch {
    executable: PathBuf,
    argv: Vec<String>,
    environment: BTreeMap<String, String>,
    directory: PathBuf,
    user: Option<User>,
}

impl ProcessLaunch {
    fn of(spec: &ContainerSpec, work: &Path) -> Result<Self, String> {
        if is_sample_app(&spec.image) {
            let argv = ["quorate", "sample-app"].map(str::to_owned).into_iter();
            let argv = argv.chain(spec.command.clone()).collect();
            return Self::with(spec, argv, work, |_, _| Ok("/proc/self/exe".into()));
        }
        let argv = spec.entry_point.iter().chain(&spec.command);
        let mut argv: Vec<String> = argv.cloned().collect();
        if argv.is_empty() {
            argv.push(spec.image.clone());
        }
        Self::of_argv(spec, argv, work)
    }

    /// Resolves an explicit command line, which must not be empty.
    fn of_argv(spec: &ContainerSpec, argv: Vec<String>, work: &Path) -> Result<Self, String> {
        let word = argv[0].clone();
        Self::with(spec, argv, work, |environment, directory| {
            find(&word, environment, directory)
        })
    }

    fn with(
        spec: &ContainerSpec,
        argv: Vec<String>,
        work: &Path,
        find: impl FnOnce(&BTreeMap<String, String>, &Path) -> Result<PathBuf, String>,
    ) -> Result<Self, String> {
        let given = &spec.working_directory;
        let directory = if given.is_empty() {
            work.to_owned()
        } else {
            PathBuf::from(given)
        };
        let environment = environment(spec);
        let executable = find(&environment, &directory)?;
        let user = if spec.user.is_empty() {
            None
        } else {
            Some(User::find(&spec.user)?)
        };
        Ok(Self {
            executable,
            argv,
            environment,
            directory,
            user,
        })
    }
}

/// Whether the container runs the sample application and no other command.
pub(super) fn is_only_sample(spec: &ContainerSpec) -> bool {
    is_sample_app(&spec.image) && spec.health_check.is_none()
}

pub(crate) fn is_sample_app(image: &str) -> bool {
    image == SAMPLE_APP
        || image
            .strip_prefix(SAMPLE_APP)
            .is_some_and(|rest| rest.starts_with(':'))
}

fn environment(spec: &ContainerSpec) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::from([
        ("PATH".to_owned(), PATH.to_owned()),
        ("HOME".to_owned(), "/".to_owned()),
    ]);
    for port in spec.tag.ports.iter().rev() {
        environment.insert(
            format!("QUORATE_PORT_{}", port.container),
            port.host.to_string(),
        );
        environment.insert("PORT".to_owned(), port.host.to_string());
    }
    environment.extend(spec.full_environment());
    // This overrides the task definition, because the other GPUs belong to other containers.
    if !spec.tag.gpus.is_empty() || crate::machine::gpus::has_driver() {
        let ids = spec.tag.gpus.join(",");
        environment.extend(VISIBLE_GPUS.map(|name| (name.to_owned(), ids.clone())));
    }
    environment
}

fn find(
    word: &str,
    environment: &BTreeMap<String, String>,
    directory: &Path,
) -> Result<PathBuf, String> {
    let is_executable =
        |path: &PathBuf| path.is_file() && rustix::fs::access(path, Access::EXEC_OK).is_ok();
    if word.contains('/') {
        let path = directory.join(word);
        return Some(path)
            .filter(is_executable)
            .ok_or_else(|| format!("exec: {word:?}: no such executable on this host"));
    }
    let path = environment.get("PATH").map_or(PATH, String::as_str);
    let mut places = path.split(':').map(|place| Path::new(place).join(word));
    places
        .find(is_executable)
        .ok_or_else(|| format!("exec: {word:?}: executable file not found in $PATH"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct User {
    uid: u32,
    gid: u32,
}

impl User {
    /// Reads `user`, `user:group`, by name or by number.
    fn find(text: &str) -> Result<Self, String> {
        let (user, group) = text
            .split_once(':')
            .map_or((text, None), |(user, group)| (user, Some(group)));
        let users = fs::read_to_string("/etc/passwd")
            .map_err(|error: io::Error| format!("cannot read /etc/passwd: {error}"))?;
        let entry = entry(&users, user);
        let uid = user
            .parse()
            .ok()
            .or_else(|| entry.as_ref()?.get(2)?.parse().ok());
        let gid = match group {
            Some(group) => group.parse().ok().or_else(|| {
                let groups = fs::read_to_string("/etc/group").ok()?;
                self::entry(&groups, group)?.get(2)?.parse().ok()
            }),
            // An unknown uid is also used as the gid, so that the process never runs in root's group.
            None => entry
                .as_ref()
                .and_then(|entry| entry.get(3)?.parse().ok())
                .or(uid),
        };
        match (uid, gid) {
            (Some(uid), Some(gid)) => Ok(Self { uid, gid }),
            _ => Err(format!(
                "unable to find user {text}: no matching entries in passwd or group file"
            )),
        }
    }
}

/// The line of `/etc/passwd` or `/etc/group` with this name or number.
fn entry<'a>(table: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let mut entries = table
        .lines()
        .map(|line| line.split(':').collect::<Vec<_>>());
    entries.find(|fields| fields.first() == Some(&name) || fields.get(2) == Some(&name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::machine::gpus::tests::asking;

    #[test]
    fn users_are_found_by_name_and_by_number() {
        assert_eq!(User::find("root"), Ok(User { uid: 0, gid: 0 }));
        assert_eq!(User::find("12:34"), Ok(User { uid: 12, gid: 34 }));
        assert_eq!(User::find("65534"), User::find("nobody"));
        assert_eq!(
            User::find("54321"),
            Ok(User {
                uid: 54321,
                gid: 54321
            })
        );
        assert!(User::find("nobody-of-that-name").is_err());
    }

    #[test]
    fn the_sample_app_is_an_image_with_any_tag() {
        assert!(is_sample_app("quorate/sample-app") && is_sample_app("quorate/sample-app:latest"));
        assert!(!is_sample_app("quorate/sample-apple"));
    }

    #[test]
    fn a_process_is_told_its_gpus_whatever_its_definition_says() {
        let mut spec = asking("a", 2);
        let [nvidia, cuda] = VISIBLE_GPUS;
        spec.environment.insert(nvidia.to_owned(), "all".to_owned());
        assert!(!environment(&spec).contains_key(cuda));
        spec.tag.gpus = ["GPU-a", "GPU-b"].map(str::to_owned).to_vec();
        let told = environment(&spec);
        assert_eq!([&told[nvidia], &told[cuda]], ["GPU-a,GPU-b"; 2]);
    }

    #[test]
    fn executables_are_found_as_a_shell_finds_them() {
        let environment = BTreeMap::new();
        assert!(
            find("sh", &environment, Path::new("/"))
                .unwrap()
                .ends_with("bin/sh")
        );
        assert!(find("bin/sh", &environment, Path::new("/")).is_ok());
        assert_eq!(
            find("no-such-thing", &environment, Path::new("/")).unwrap_err(),
            "exec: \"no-such-thing\": executable file not found in $PATH"
        );
    }
}
