//! The experimental control for the durability tests: a plain file, in which each record is appended and fsynced before it is reported.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::acknowledged::Acknowledged;
use super::worker::{report, size_of};

/// The term reported for every record.
const TERM: u64 = 0;
/// Number, length, checksum of the data.
const HEADER_BYTES: usize = 16;
/// The file is emptied at this size, so that reading it stays fast.
const FILE_BYTES: u64 = 64 << 20;

fn path_in(dir: &Path) -> PathBuf {
    dir.join("plain")
}

fn record(number: u64) -> Vec<u8> {
    let data = vec![u8::try_from(number % 251).unwrap(); size_of(TERM, number)];
    let (length, crc) = (u32::try_from(data.len()).unwrap(), crc32c::crc32c(&data));
    [
        &number.to_be_bytes()[..],
        &length.to_be_bytes(),
        &crc.to_be_bytes(),
        &data,
    ]
    .concat()
}

/// Returns the first record's number, the next record's number, and the next record's offset.
fn read(dir: &Path) -> io::Result<(u64, u64, u64)> {
    let bytes = match fs::read(path_in(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((1, 1, 0)),
        bytes => bytes?,
    };
    let number = bytes
        .first_chunk()
        .map_or(1, |number| u64::from_be_bytes(*number));
    let (first, mut next, mut rest) = (number, number, &bytes[..]);
    while rest.len() >= HEADER_BYTES {
        let Some(after) = rest.strip_prefix(&*record(next)) else {
            break;
        };
        (next, rest) = (next + 1, after);
    }
    Ok((first, next, (bytes.len() - rest.len()) as u64))
}

pub(super) fn work(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let (_, mut number, mut end) = read(dir)?;
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false);
    let file = file.open(path_in(dir))?;
    file.set_len(end)?;
    file.sync_all()?;
    fs::File::open(dir)?.sync_all()?;
    loop {
        if end > FILE_BYTES {
            report(&format!("purges {}", number - 1));
            file.set_len(0)?;
            end = 0;
        }
        let record = record(number);
        file.write_all_at(&record, end)?;
        file.sync_data()?;
        report(&format!("appended {TERM} {number} {number}"));
        (number, end) = (number + 1, end + record.len() as u64);
    }
}

pub(super) fn check(dir: &Path, acknowledged: &Acknowledged, at: &str) {
    let (first, next, _) = read(dir).unwrap();
    let (Some((oldest, _)), Some((newest, _))) = (
        acknowledged.entries.first_key_value(),
        acknowledged.entries.last_key_value(),
    ) else {
        return;
    };
    assert!(
        first <= *oldest && *newest < next,
        "{at}: records {oldest} to {newest} were durable, {first} to {} are there. This is no fault of a log engine: the test or the machine is wrong",
        next - 1
    );
}
