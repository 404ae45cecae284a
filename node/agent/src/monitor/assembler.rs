//! Turns a container's bytes into log events: valid UTF-8, bounded in size, numbered, and with times that never go back. Does no I/O.

use quorate_logstore::{BlockBuilder, EVENT_BYTES_MAX, Line};
use regex::{Regex, RegexBuilder};

/// An event of several lines is complete after this long without another line.
const MULTILINE_IDLE_MS: i64 = 1_000;
const REGEX_MEMORY_BYTES: usize = 256 << 10;

/// Text whose end has not been seen yet.
#[derive(Clone, PartialEq, prost::Message)]
struct Unfinished {
    #[prost(bytes = "vec", tag = "1")]
    text: Vec<u8>,
    #[prost(int64, tag = "2")]
    time_ms: i64,
    #[prost(bool, tag = "3")]
    is_stderr: bool,
}

/// The assembler's state, which is saved in the collector's checkpoint.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AssemblerState {
    #[prost(uint64, tag = "1")]
    next_seq: u64,
    #[prost(int64, tag = "2")]
    last_time_ms: i64,
    #[prost(bytes = "vec", tag = "3")]
    stdout_line: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    stderr_line: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    event: Option<Unfinished>,
}

pub(super) struct Assembler {
    pub(super) state: AssemblerState,
    pub(super) block: BlockBuilder,
    multiline: Option<Regex>,
    /// When a line was last added to the unfinished event.
    extended_at_ms: i64,
}

impl Assembler {
    pub(super) fn new(state: AssemblerState, multiline_pattern: &str, now_ms: i64) -> Self {
        let built = (!multiline_pattern.is_empty()).then(|| {
            RegexBuilder::new(&super::go_regex::from_go_syntax(multiline_pattern))
                .size_limit(REGEX_MEMORY_BYTES)
                .dfa_size_limit(REGEX_MEMORY_BYTES)
                .build()
        });
        let mut assembler = Self {
            state,
            block: BlockBuilder::default(),
            multiline: built.clone().and_then(Result::ok),
            extended_at_ms: now_ms,
        };
        if built.is_some_and(|built| built.is_err()) && assembler.state.next_seq == 0 {
            assembler.notice(
                "the multiline pattern is not applied: it is not a valid regular expression",
                now_ms,
            );
        }
        assembler
    }

    pub(super) fn feed(&mut self, time_ms: i64, is_stderr: bool, bytes: &[u8]) {
        let mut line = std::mem::take(self.unfinished_line(is_stderr));
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            match part.strip_suffix(b"\n") {
                Some(whole) if line.is_empty() => self.line(time_ms, is_stderr, whole),
                Some(end) => {
                    line.extend_from_slice(end);
                    self.line(time_ms, is_stderr, &std::mem::take(&mut line));
                }
                None => line.extend_from_slice(part),
            }
        }
        while line.len() > EVENT_BYTES_MAX {
            // Do not cut inside a UTF-8 character. Continuation bytes are 10xxxxxx.
            let cut = (EVENT_BYTES_MAX - 3..=EVENT_BYTES_MAX)
                .rfind(|place| line[*place] & 0xc0 != 0x80)
                .unwrap_or(EVENT_BYTES_MAX);
            let rest = line.split_off(cut);
            self.line(time_ms, is_stderr, &std::mem::replace(&mut line, rest));
        }
        *self.unfinished_line(is_stderr) = line;
    }

    fn unfinished_line(&mut self, is_stderr: bool) -> &mut Vec<u8> {
        if is_stderr {
            &mut self.state.stderr_line
        } else {
            &mut self.state.stdout_line
        }
    }

    fn line(&mut self, time_ms: i64, is_stderr: bool, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(bytes));
        let Some(pattern) = &self.multiline else {
            return self.emit(time_ms, is_stderr, &text);
        };
        self.extended_at_ms = time_ms;
        match self.state.event.as_mut().filter(|event| {
            event.text.len() + text.len() < EVENT_BYTES_MAX && !pattern.is_match(&text)
        }) {
            Some(event) => event.text.extend([b"\n", text.as_bytes()].concat()),
            None => {
                self.finish_event();
                self.state.event = Some(Unfinished {
                    text: text.into_owned().into_bytes(),
                    time_ms,
                    is_stderr,
                });
            }
        }
    }

    fn finish_event(&mut self) {
        if let Some(event) = self.state.event.take() {
            self.emit(
                event.time_ms,
                event.is_stderr,
                &String::from_utf8_lossy(&event.text),
            );
        }
    }

    /// A text that is too long becomes several events.
    fn emit(&mut self, time_ms: i64, is_stderr: bool, mut text: &str) {
        loop {
            let (message, rest) = text.split_at(text.floor_char_boundary(EVENT_BYTES_MAX));
            let (seq, time_ms) = self.next(time_ms);
            self.block.push(Line {
                seq,
                time_ms,
                is_stderr,
                message: message.as_bytes(),
            });
            text = rest;
            if text.is_empty() {
                return;
            }
        }
    }

    fn next(&mut self, time_ms: i64) -> (u64, i64) {
        self.state.next_seq += 1;
        self.state.last_time_ms = self.state.last_time_ms.max(time_ms);
        (self.state.next_seq - 1, self.state.last_time_ms)
    }

    /// Adds a message from Quorate to the container's log.
    pub(super) fn notice(&mut self, text: &str, time_ms: i64) {
        self.finish_event();
        self.emit(time_ms, true, &format!("[quorate] {text}"));
    }

    /// Reports output that is missing from the container's files up to `until_ms`. Docker's files do not show how many `lines` that is.
    pub(super) fn gap(&mut self, lines: Option<u64>, until_ms: i64) {
        self.finish_lines(0);
        let text = match lines {
            Some(lines) => format!("{lines} lines were dropped: the container's log files rotated before they were read, or its disk was full"),
            None => "an unknown number of lines may have been dropped since the previous one: the container's log files rotated before they were read".to_owned(),
        };
        self.notice(&text, until_ms);
    }

    /// Completes a multiline event that has timed out. Call this when there is nothing more to read for now.
    pub(super) fn idle(&mut self, now_ms: i64) {
        if !(0..MULTILINE_IDLE_MS).contains(&(now_ms - self.extended_at_ms)) {
            self.finish_event();
        }
    }

    /// Takes lines without a newline as complete.
    fn finish_lines(&mut self, time_ms: i64) {
        for is_stderr in [false, true] {
            let line = std::mem::take(self.unfinished_line(is_stderr));
            if !line.is_empty() {
                self.line(time_ms, is_stderr, &line);
            }
        }
    }

    /// Flushes unfinished lines and appends the end marker, after the container has exited.
    pub(super) fn end(&mut self, time_ms: i64) {
        self.finish_lines(time_ms);
        self.finish_event();
        let (seq, time_ms) = self.next(time_ms);
        self.block.push_end(seq, time_ms);
    }
}
