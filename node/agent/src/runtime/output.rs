//! Extracts the last output of a failed container, so that users can see why it failed without logging in to its machine.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use super::Exit;

/// The maximum number of lines to keep.
pub(super) const LINES_MAX: usize = 20;
/// The maximum number of bytes to keep. They go through the Raft log and are stored with the stopped task.
pub(super) const BYTES_MAX: usize = 1024;

/// Whether to keep the output: the container ran and did not exit with code 0.
pub(super) fn is_wanted(exit: &Exit) -> bool {
    !exit.never_started && exit.code != Some(0)
}

/// The last lines of `printed`. The first of them is cut at its start if the byte limit requires it.
pub(super) fn tail(printed: &[u8]) -> String {
    let text = String::from_utf8_lossy(printed);
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let kept = lines[lines.len().saturating_sub(LINES_MAX)..].join("\n");
    let too_many = kept.len().saturating_sub(BYTES_MAX);
    let start = (too_many..=kept.len()).find(|place| kept.is_char_boundary(*place));
    kept[start.unwrap_or_default()..].to_owned()
}

/// The tail of stdout followed by stderr. Stderr has priority, and stdout fills the remaining room.
pub(super) fn tail_of_files(stdout: &Path, stderr: &Path) -> io::Result<String> {
    let errors = end_of(stderr)?;
    let mut printed = end_of(stdout)?;
    if !errors.is_empty() && !printed.is_empty() && !printed.ends_with(b"\n") {
        printed.push(b'\n');
    }
    Ok(tail(&[printed, errors].concat()))
}

fn end_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(BYTES_MAX as u64)))?;
    let mut end = Vec::new();
    file.take(BYTES_MAX as u64).read_to_end(&mut end)?;
    Ok(end)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_last_lines_are_kept_within_both_limits() {
        assert_eq!(tail(b""), "");
        assert_eq!(tail(b"one\ntwo\n\n"), "one\ntwo");
        let many: String = (0..100).map(|line| format!("{line}\n")).collect();
        assert!(tail(many.as_bytes()).starts_with("80\n81\n"));
        let long = "\u{e9}".repeat(BYTES_MAX);
        assert_eq!(tail(long.as_bytes()), "\u{e9}".repeat(BYTES_MAX / 2));
        assert_eq!(tail(b"\xff\xfe").chars().count(), 2, "never refused");
    }

    #[test]
    fn errors_stand_last() {
        let folder = tempfile::tempdir().unwrap();
        let (stdout, stderr) = (folder.path().join("stdout"), folder.path().join("stderr"));
        std::fs::write(&stdout, "x\n".repeat(2000) + "starting").unwrap();
        std::fs::write(&stderr, "no such file\n").unwrap();
        let kept = tail_of_files(&stdout, &stderr).unwrap();
        assert!(kept.ends_with("x\nstarting\nno such file"), "{kept}");
    }
}
