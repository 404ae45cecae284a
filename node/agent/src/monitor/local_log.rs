//! Reads the files of Docker's log driver `local`. A record is its length in four bytes, a protobuf message, and the length again. Does no I/O.

use prost::Message as _;

use super::assembler::Assembler;

/// Docker splits lines at 16 KiB.
const RECORD_BYTES_MAX: usize = 32 << 10;

#[derive(prost::Message)]
struct Entry {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(int64, tag = "2")]
    time_ns: i64,
    #[prost(bytes = "vec", tag = "3")]
    line: Vec<u8>,
    #[prost(message, optional, tag = "5")]
    part: Option<Part>,
}

#[derive(prost::Message)]
struct Part {
    #[prost(bool, tag = "1")]
    is_last: bool,
}

/// Removes the next record from `bytes`. Skips a damaged byte by returning an empty record. `None` if the record is incomplete.
fn next<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (head, rest) = bytes.split_first_chunk()?;
    let length = u32::from_be_bytes(*head) as usize;
    if (1..=RECORD_BYTES_MAX).contains(&length) && rest.get(length..length + 4)? == head {
        *bytes = &rest[length + 4..];
        return Some(&rest[..length]);
    }
    *bytes = &bytes[1..];
    Some(&[])
}

/// How many bytes come before an incomplete record.
pub(super) fn whole_records(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while next(&mut rest).is_some() {}
    bytes.len() - rest.len()
}

pub(super) fn feed(assembler: &mut Assembler, mut records: &[u8], modified_ms: i64) {
    let mut is_damaged = false;
    while let Some(record) = next(&mut records) {
        let Some(mut entry) = Entry::decode(record).ok().filter(|_| !record.is_empty()) else {
            is_damaged = true;
            continue;
        };
        entry
            .line
            .extend(entry.part.is_none_or(|part| part.is_last).then_some(b'\n'));
        assembler.feed(
            entry.time_ns / 1_000_000,
            entry.stream == "stderr",
            &entry.line,
        );
    }
    if is_damaged || !records.is_empty() {
        assembler.notice(
            "lines were dropped: Docker's log file is damaged",
            modified_ms,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_skipped_and_an_incomplete_record_is_left() {
        let file = b"\0\0\0\x01a\0\0\0\x01\xff\xff\0\0\0\x02bc\0\0\0\x02\0\0\0\x09d";
        let mut rest = &file[..];
        assert_eq!(
            Vec::from_iter(std::iter::from_fn(|| next(&mut rest))).concat(),
            b"abc"
        );
        assert_eq!(whole_records(file), file.len() - 5);
    }
}
