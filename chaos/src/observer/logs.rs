//! Follows the nodes' log files and records leader changes. This also catches leaders that were elected and replaced between two
//! status polls.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_judge::history::{Recorder, What};
use tokio::sync::watch;
use tokio::time::sleep;

const EVERY: Duration = Duration::from_millis(100);

/// The message that a node logs when the leader changes.
const LEADER_CHANGED: &str = "leadership changed";

/// A node's log file and the offset up to which it has been read.
pub(super) struct Log {
    node: NodeId,
    path: PathBuf,
    read: u64,
    /// The start of a line that has not been completely written yet.
    rest: Vec<u8>,
}

impl Log {
    pub(super) fn new(node: NodeId, path: PathBuf) -> Self {
        Self {
            node,
            path,
            read: 0,
            rest: Vec::new(),
        }
    }

    /// Returns the leader changes logged since the previous poll. After a read error, the next poll tries again.
    fn poll(&mut self) -> Vec<What> {
        let mut text = std::mem::take(&mut self.rest);
        let before = text.len();
        let read = File::open(&self.path).and_then(|mut file| {
            file.seek(SeekFrom::Start(self.read))?;
            file.read_to_end(&mut text)
        });
        if read.is_err() {
            text.truncate(before);
        }
        self.read += (text.len() - before) as u64;
        let end = text
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1);
        self.rest = text.split_off(end);
        let text = String::from_utf8_lossy(&text);
        text.lines()
            .filter_map(|line| leads(self.node, line))
            .collect()
    }
}

/// Polls all logs until `stopped` is set, and then once more.
pub(super) async fn follow(
    mut logs: Vec<Log>,
    recorder: Recorder,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        let is_last = *stopped.borrow();
        for log in &mut logs {
            log.poll().into_iter().for_each(|what| recorder.note(what));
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

/// Parses a line such as `... leadership changed term=3 leader=2 is_me=true`. The `leader` field is absent if no leader is known.
fn leads(node: NodeId, line: &str) -> Option<What> {
    let (_, events) = line.split_once(LEADER_CHANGED)?;
    let member = |name: &str| {
        let mut members = events.split_ascii_whitespace();
        members.find_map(|member| member.strip_prefix(name)?.parse::<u64>().ok())
    };
    Some(What::Leads {
        node,
        term: member("term=")?,
        leader: member("leader=").map(NodeId),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn leader_changes_are_read_across_partial_lines() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n1.log");
        let mut log = Log::new(NodeId(1), path.clone());
        assert_eq!(log.poll(), []);
        fs::write(&path, "INFO starting\nINFO x: leadership changed term=3 leader=2 is_me=false\nINFO x: leadership ch").unwrap();
        let leads = |leader: Option<u64>| What::Leads {
            node: NodeId(1),
            term: 3,
            leader: leader.map(NodeId),
        };
        assert_eq!(log.poll(), [leads(Some(2))]);
        let mut file = File::options().append(true).open(&path).unwrap();
        writeln!(file, "anged term=3 is_me=false").unwrap();
        assert_eq!(log.poll(), [leads(None)]);
        assert_eq!(log.poll(), []);
    }
}
