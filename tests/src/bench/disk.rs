//! Measures the disk's fsync latency. Benchmarks print it with their results, because results from a disk that really syncs are
//! not comparable with those from a disk that does not.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// The number of samples: enough for a median, and still quick.
const SYNCS: usize = 200;

/// The size of a small log append.
const APPEND_BYTES: usize = 2048;

/// The median time of an append of 2 KiB with `fdatasync`, in this folder.
pub(super) fn fdatasync_p50(folder: &Path) -> io::Result<Duration> {
    let path = folder.join("fdatasync-probe");
    let mut file = File::create(&path)?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let start = Instant::now();
        file.write_all(&[0x5a; APPEND_BYTES])?;
        file.sync_data()?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    std::fs::remove_file(path)?;
    Ok(times[SYNCS / 2])
}
