//! Asks an agent which of the projects' host paths its machine has, and records the answer. This module does no I/O.

use quorate_core::ids::InstanceId;
use quorate_core::state::{FoundPaths, PathContent};
use quorate_core::{Command, State};
use quorate_proto::agent::HostPath;
use quorate_services::records::{Changes, Record};

/// Returns the paths that the agent must look for, and the command that records its report if that has news.
pub(super) fn exchange(
    state: &State,
    id: InstanceId,
    report: &[HostPath],
) -> (Vec<String>, Option<Command>) {
    let Some(instance) = state.instance(&id) else {
        return (Vec::new(), None);
    };
    let wanted = state.wanted_paths(&instance.cluster);
    let known = state.found_paths(instance);
    let mut found = known.clone();
    // An agent that has just started has not looked yet, so a path that it does not mention keeps its record.
    found.paths.retain(|path, _| wanted.contains(path));
    found.once_absent.retain(|path| wanted.contains(path));
    for one in report.iter().filter(|it| wanted.contains(&it.path)) {
        let content = match (one.exists, one.is_empty) {
            (false, _) => PathContent::Absent,
            (true, true) => PathContent::Empty,
            (true, false) => PathContent::Filled,
        };
        found.paths.insert(one.path.clone(), content);
        found
            .once_absent
            .extend((!one.exists).then(|| one.path.clone()));
    }
    let command = (found != known).then(|| {
        let record =
            Record::<FoundPaths>::upsert(state, &format!("{}/{id}", instance.cluster), found);
        let mut changes = Changes::default();
        if record.data.paths.is_empty() {
            changes.delete(&record);
        } else {
            changes.put(&record);
        }
        changes.into_command()
    });
    (wanted.into_iter().collect(), command)
}
