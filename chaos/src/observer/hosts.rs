//! Records container starts, exits and removals by polling the files of the process runtime. This shows what really runs,
//! regardless of what the agent or the control plane reports.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use quorate_judge::history::{ContainerNow, Recorder, What};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;

const EVERY: Duration = Duration::from_millis(100);

/// An agent's data directory and the containers observed in it.
pub(super) struct Host {
    number: u32,
    home: PathBuf,
    known: BTreeMap<String, Container>,
}

/// A container whose start has been recorded.
struct Container {
    instance: String,
    task: String,
    name: String,
    fencing: u64,
    has_ended: bool,
}

impl Host {
    pub(super) fn new(number: u32, home: PathBuf) -> Self {
        Self {
            number,
            home,
            known: BTreeMap::new(),
        }
    }

    /// Returns the container events since the previous poll.
    fn poll(&mut self) -> Vec<What> {
        let mut events = Vec::new();
        let entries = fs::read_dir(self.home.join("containers"));
        let names = entries.into_iter().flatten().flatten();
        let there: Vec<String> = names
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        for id in &there {
            if !self.known.contains_key(id) {
                let Some(found) = self.started(id) else {
                    continue;
                };
                events.push(self.what(id, &found, ContainerNow::Started));
                self.known.insert(id.clone(), found);
            }
            let is_open = self.known.get(id).is_some_and(|known| !known.has_ended);
            if let Some(exit) = self.exit(id).filter(|_| is_open) {
                events.extend(self.end(id, exit));
            }
        }
        let gone: Vec<String> = self
            .known
            .keys()
            .filter(|id| !there.contains(id))
            .cloned()
            .collect();
        for id in gone {
            if let Some(known) = self.known.remove(&id) {
                events.push(self.what(&id, &known, ContainerNow::Removed));
            }
        }
        events
    }

    /// Reads a container's details. Returns `None` if its process has not started yet.
    fn started(&self, id: &str) -> Option<Container> {
        let folder = self.home.join("containers").join(id);
        read(&folder.join("shim.json"))?;
        let tag = &read(&folder.join("spec.json"))?["tag"];
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Some(Container {
            instance: text(&tag["instance_id"])?,
            task: text(&tag["key"]["task"])?,
            name: text(&tag["key"]["container"])?,
            fencing: tag["fencing"].as_u64()?,
            has_ended: false,
        })
    }

    fn exit(&self, id: &str) -> Option<Value> {
        read(&self.home.join("exits").join(format!("{id}.json")))
    }

    fn end(&mut self, id: &str, exit: Value) -> Option<What> {
        let code = exit["code"]
            .as_i64()
            .and_then(|code| i32::try_from(code).ok());
        let known = self.known.get_mut(id)?;
        known.has_ended = true;
        let known = self.known.get(id)?;
        Some(self.what(id, known, ContainerNow::Ended { code }))
    }

    fn what(&self, id: &str, of: &Container, now: ContainerNow) -> What {
        What::Container {
            host: self.number,
            id: id.to_owned(),
            instance: of.instance.clone(),
            task: of.task.clone(),
            name: of.name.clone(),
            fencing: of.fencing,
            now,
        }
    }
}

/// Reads a JSON file. Returns `None` if the file is missing or incomplete.
fn read(path: &PathBuf) -> Option<Value> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// Polls all hosts until `stopped` is set, and then once more.
pub(super) async fn watch_all(
    mut hosts: Vec<Host>,
    recorder: Recorder,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        let is_last = *stopped.borrow();
        for host in &mut hosts {
            host.poll().into_iter().for_each(|what| recorder.note(what));
        }
        if is_last {
            return;
        }
        tokio::select! {
            () = sleep(EVERY) => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kinds(events: &[What]) -> Vec<ContainerNow> {
        let kinds = events.iter().filter_map(|what| match what {
            What::Container { now, .. } => Some(now.clone()),
            _ => None,
        });
        kinds.collect()
    }

    #[test]
    fn a_container_is_seen_to_start_to_end_and_to_go() {
        let folder = tempfile::tempdir().unwrap();
        let (home, id) = (folder.path(), "7-main");
        let mut host = Host::new(1, home.to_owned());
        assert_eq!(host.poll(), []);
        let container = home.join("containers").join(id);
        fs::create_dir_all(&container).unwrap();
        fs::create_dir_all(home.join("exits")).unwrap();
        let tag = json!({ "key": { "task": "7", "container": "main" }, "instance_id": "mi-1", "fencing": 12 });
        fs::write(
            container.join("spec.json"),
            json!({ "tag": tag }).to_string(),
        )
        .unwrap();
        assert_eq!(host.poll(), [], "the container has not started yet");
        fs::write(container.join("shim.json"), "{}").unwrap();
        let started = host.poll();
        assert_eq!(kinds(&started), [ContainerNow::Started]);
        assert!(matches!(&started[0], What::Container { task, fencing: 12, .. } if task == "7"));
        fs::write(
            home.join("exits/7-main.json"),
            json!({ "code": 143 }).to_string(),
        )
        .unwrap();
        assert_eq!(
            kinds(&host.poll()),
            [ContainerNow::Ended { code: Some(143) }]
        );
        assert_eq!(host.poll(), []);
        fs::remove_dir_all(container).unwrap();
        assert_eq!(kinds(&host.poll()), [ContainerNow::Removed]);
    }
}
