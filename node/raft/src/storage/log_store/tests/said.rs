//! Collects what a worker reports as durable, until it is killed.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout};

/// What must be there.
#[derive(Debug, Default)]
pub(super) struct Said {
    /// Term by index.
    pub(super) entries: BTreeMap<u64, u64>,
    /// The term of the last vote.
    pub(super) vote: u64,
    /// The last entry of the newest snapshot.
    pub(super) snapshot: u64,
    /// How much was heard.
    pub(super) lines: u64,
}

/// The words of one worker, from its start to its end.
pub(super) struct Words(BufReader<ChildStdout>);

impl Words {
    pub(super) fn of(child: &mut Child) -> Self {
        Self(BufReader::new(child.stdout.take().unwrap()))
    }

    /// The next line; `None` when the worker is gone. The last line may be cut; what is not whole was not said.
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

impl Said {
    /// Takes in what a worker says until it has said `lines` or is gone. Gives why it stopped, if it did so by itself.
    pub(super) fn hear(&mut self, words: &mut Words, lines: u64) -> Option<String> {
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

    /// Takes in the last words of a worker whose disk has failed. What it took away may be gone; what it still promises was said too late to count: a
    /// sync that is under way while the power goes may end well and have kept nothing.
    pub(super) fn hear_out(&mut self, words: &mut Words) -> Option<String> {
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
            // Said before it is done: from now on these may be there or not.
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
