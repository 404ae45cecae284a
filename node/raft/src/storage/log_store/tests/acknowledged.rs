//! Collects what a worker reports as durable, until it is killed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout};

/// The data that workers have reported as durable, which must survive a crash.
#[derive(Debug, Default)]
pub(super) struct Acknowledged {
    /// Term by index.
    pub(super) entries: BTreeMap<u64, u64>,
    /// The term of the last vote.
    pub(super) vote: u64,
    /// The last entry of the newest snapshot.
    pub(super) snapshot: u64,
    /// The number of lines read.
    pub(super) lines: u64,
}

/// The standard output of one worker process.
pub(super) struct WorkerOutput(BufReader<ChildStdout>);

impl WorkerOutput {
    pub(super) fn of(child: &mut Child) -> Self {
        Self(BufReader::new(child.stdout.take().unwrap()))
    }

    /// The next report, or `None` once the worker has exited. An incomplete last line is ignored.
    fn next(&mut self) -> Option<String> {
        let mut line = String::new();
        while self.0.read_line(&mut line).unwrap() > 0 {
            let words = line
                .strip_suffix('\n')
                .and_then(|line| line.strip_prefix('@'));
            if let Some(words) = words {
                return Some(words.to_owned());
            }
            line.clear();
        }
        None
    }
}

impl Acknowledged {
    /// Records up to `lines` reports, or fewer if the worker exits. Returns the worker's error if it stopped by itself.
    pub(super) fn read_reports(&mut self, words: &mut WorkerOutput, lines: u64) -> Option<String> {
        for _ in 0..lines {
            let line = words.next()?;
            if let Some(why) = line.strip_prefix("stopped ") {
                return Some(why.to_owned());
            }
            self.note(&line, true);
            self.lines += 1;
        }
        None
    }

    /// Reads the remaining reports after a power cut. Truncations and purges are recorded, because that data may be gone. New
    /// acknowledgements are ignored, because an fsync during the cut may succeed without saving anything.
    pub(super) fn read_after_power_cut(&mut self, words: &mut WorkerOutput) -> Option<String> {
        while let Some(line) = words.next() {
            if let Some(why) = line.strip_prefix("stopped ") {
                return Some(why.to_owned());
            }
            self.note(&line, false);
        }
        None
    }

    fn note(&mut self, line: &str, counts: bool) {
        let mut words = line.split(' ');
        let what = words.next().unwrap();
        let numbers: Vec<u64> = words.map(|word| word.parse().unwrap()).collect();
        match (what, numbers.as_slice()) {
            // Removals are reported in advance, so from now on these entries may or may not exist.
            ("truncates", [from]) => drop(self.entries.split_off(from)),
            ("purges", [upto]) => self.entries = self.entries.split_off(&(upto + 1)),
            ("appended" | "voted" | "snapshot", _) if !counts => {}
            ("appended", [term, first, last]) => self
                .entries
                .extend((*first..=*last).map(|index| (index, *term))),
            ("voted", [term]) => self.vote = *term,
            ("snapshot", [last]) => self.snapshot = *last,
            other => panic!("the worker said {other:?}"),
        }
    }
}
