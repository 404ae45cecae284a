//! Detects the machine's GPUs and allocates them to containers. The control plane only counts GPUs. Each container's `Tag`
//! records the ids of the GPUs that it holds.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::runtime::{ContainerSpec, StartError};
use crate::tasks::observe::Observed;

/// The NVIDIA driver has one subdirectory here for each device.
const DRIVER: &str = "/proc/driver/nvidia/gpus";

/// The ids of the GPUs that the NVIDIA driver lists; empty if there is no driver.
pub(crate) fn found() -> BTreeSet<String> {
    shown(Path::new(DRIVER))
}

pub(crate) fn has_driver() -> bool {
    Path::new(DRIVER).exists()
}

fn shown(driver: &Path) -> BTreeSet<String> {
    let devices = fs::read_dir(driver).into_iter().flatten().flatten();
    let descriptions =
        devices.filter_map(|device| fs::read_to_string(device.path().join("information")).ok());
    descriptions
        .filter(|information| field(information, "GPU Excluded:") != Some("Yes"))
        .filter_map(|information| id(&information).map(str::to_owned))
        .collect()
}

fn field<'a>(information: &'a str, name: &str) -> Option<&'a str> {
    information
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.trim()))
}

/// The driver writes question marks for the id of a device that it has not initialised.
fn id(information: &str) -> Option<&str> {
    let id = field(information, "GPU UUID:")?;
    (!id.is_empty() && !id.contains('?')).then_some(id)
}

/// The ids of as many GPUs as `spec` asks for: the first of `offered` that no container holds.
pub(crate) fn choose(
    spec: &ContainerSpec,
    offered: &BTreeSet<String>,
    observed: &Observed,
) -> Result<Vec<String>, StartError> {
    if let Some(made) = observed.container(&spec.tag.key) {
        // An earlier agent created the container but did not start it. The container keeps its GPUs.
        return Ok(made.tag.gpus.clone());
    }
    // Most containers need no GPU, so skip the scan of the other containers.
    if spec.gpus == 0 {
        return Ok(Vec::new());
    }
    let held: BTreeSet<String> = observed
        .holders()
        .flat_map(|container| container.tag.gpus.iter().cloned())
        .collect();
    let wanted = usize::try_from(spec.gpus).unwrap_or(usize::MAX);
    let chosen: Vec<String> = offered.difference(&held).take(wanted).cloned().collect();
    if chosen.len() < wanted {
        return Err(StartError::CannotCreate(format!(
            "GPUs needed: {wanted}, free on this instance: {}",
            chosen.len()
        )));
    }
    Ok(chosen)
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_proto::agent as wire;
    use tokio::time::Instant;

    use super::*;
    use crate::runtime::{ListedContainer, ListedState};
    use crate::tasks::assigned;

    /// The container `main` of the task whose id is made of `digit`, as it is assigned.
    pub(crate) fn asking(digit: &str, gpus: i64) -> ContainerSpec {
        let container = wire::Container {
            name: "main".to_owned(),
            gpus,
            ..Default::default()
        };
        let assignment = wire::Assignment {
            task_id: digit.repeat(32),
            containers: vec![container],
            ..Default::default()
        };
        let (_, mut task) = assigned::parse(assignment, "mi-1").unwrap();
        *task.containers.remove("main").unwrap()
    }

    fn ids(ids: &[&str]) -> Vec<String> {
        ids.iter().map(|id| (*id).to_owned()).collect()
    }

    #[test]
    fn the_driver_s_files_name_the_gpus() {
        let driver = tempfile::tempdir().unwrap();
        for (device, id) in [
            ("0000:3b:00.0", "GPU-b"),
            ("0000:5e:00.0", "GPU-a"),
            ("0000:86:00.0", "GPU-????????"),
            ("0000:af:00.0", "GPU-c\nGPU Excluded:\t Yes"),
        ] {
            let directory = driver.path().join(device);
            fs::create_dir(&directory).unwrap();
            let text = format!("Model: \t\t Tesla T4\nGPU UUID: \t {id}\nDevice Minor: \t 0\n");
            fs::write(directory.join("information"), text).unwrap();
        }
        let found: Vec<String> = shown(driver.path()).into_iter().collect();
        assert_eq!(found, ids(&["GPU-a", "GPU-b"]));
        assert!(shown(&driver.path().join("nowhere")).is_empty());
    }

    #[test]
    fn a_gpu_has_one_holder_at_a_time() {
        let offered = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
        let now = Instant::now();
        let mut observed = Observed::default();
        let mut first = asking("1", 2);
        first.tag.gpus = choose(&first, &offered, &observed).unwrap();
        assert_eq!(first.tag.gpus, ids(&["a", "b"]));
        observed.starting(&first, now);
        assert_eq!(choose(&asking("2", 0), &offered, &observed), Ok(Vec::new()));
        assert_eq!(
            choose(&asking("2", 1), &offered, &observed),
            Ok(ids(&["c"]))
        );
        assert!(choose(&asking("2", 2), &offered, &observed).is_err());
        let failed = Err(StartError::CannotStart(String::new()));
        observed.start_ended(&first.tag.key, failed, now, 0);
        assert_eq!(
            choose(&asking("2", 2), &offered, &observed),
            Ok(ids(&["a", "b"]))
        );
    }

    #[test]
    fn an_agent_that_comes_back_finds_who_holds_what() {
        let offered = BTreeSet::from(["a", "b", "c"].map(str::to_owned));
        let seen = |digit: &str, gpu: &str, state| {
            let mut tag = asking(digit, 1).tag;
            tag.gpus = ids(&[gpu]);
            ListedContainer {
                tag,
                runtime_id: digit.to_owned(),
                state,
                health: None,
            }
        };
        let listing = vec![
            seen("1", "a", ListedState::Running),
            seen("2", "c", ListedState::Created),
        ];
        let mut observed = Observed::default();
        observed.apply_listing(listing, Instant::now(), 0);
        let chosen = |digit: &str| choose(&asking(digit, 1), &offered, &observed);
        assert_eq!(chosen("2"), Ok(ids(&["c"])), "made with it already");
        assert_eq!(chosen("3"), Ok(ids(&["b"])));
    }
}
