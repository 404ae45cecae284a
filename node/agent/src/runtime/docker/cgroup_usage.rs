//! A container's CPU time and memory from its cgroup's files, which costs far less than the engine's statistics.

/// The container's own cgroup, as a path below `/sys/fs/cgroup`. `cgroups` is the content of `/proc/PID/cgroup` for a process in
/// the container. `controller` is empty for cgroup v2.
pub(super) fn directory(cgroups: &str, id: &str, controller: &str) -> Option<String> {
    let (_, path) = cgroups
        .lines()
        .filter_map(|line| line.split_once(':')?.1.split_once(':'))
        .find(|(names, _)| names.split(',').any(|it| it == controller))?;
    // The process may be in a group below the container's.
    let (above, rest) = path.split_once(id)?;
    Some(format!(
        "{controller}{above}{id}{}",
        rest.split('/').next()?
    ))
}

/// Returns the CPU time in nanoseconds, and the memory in bytes without the reclaimable page cache. `cgroups` is the content of
/// `/proc/PID/cgroup` for a process in the container. `read` reads a path below `/sys/fs/cgroup`.
pub(super) fn of(
    cgroups: &str,
    id: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Option<(u64, u64)> {
    let number = |controller: &str, file: &str, key: &str| {
        let text = read(&format!("{}/{file}", directory(cgroups, id, controller)?))?;
        text.lines()
            .find_map(|line| line.strip_prefix(key)?.parse::<u64>().ok())
    };
    let (cpu_ns, memory, cache) = match number("cpuacct", "cpuacct.usage", "") {
        Some(ns) => (
            ns,
            number("memory", "memory.usage_in_bytes", "")?,
            number("memory", "memory.stat", "total_inactive_file ")?,
        ),
        None => (
            number("", "cpu.stat", "usage_usec ")? * 1000,
            number("", "memory.current", "")?,
            number("", "memory.stat", "inactive_file ")?,
        ),
    };
    Some((cpu_ns, memory.saturating_sub(cache)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_versions_of_cgroups_are_read_at_the_containers_own_group() {
        let read = |path: &str| {
            Some(
                match path {
                    "cpuacct/docker/c1/cpuacct.usage" => "7\n",
                    "memory/docker/c1/memory.usage_in_bytes"
                    | "/docker-c1.scope/memory.current" => "90\n",
                    "memory/docker/c1/memory.stat" => "inactive_file 1\ntotal_inactive_file 20\n",
                    "/docker-c1.scope/cpu.stat" => "usage_usec 5\nuser_usec 3\n",
                    "/docker-c1.scope/memory.stat" => "anon 2\ninactive_file 30\n",
                    _ => return None,
                }
                .to_owned(),
            )
        };
        for (cgroups, usage) in [
            (
                "4:memory:/docker/c1\n2:cpu,cpuacct:/docker/c1\n0::/",
                Some((7, 70)),
            ),
            ("0::/docker-c1.scope/init.scope", Some((5000, 60))),
            ("0::/docker-c2.scope", None),
        ] {
            assert_eq!(super::of(cgroups, "c1", read), usage);
        }
    }
}
