//! Chooses the metadata port when none is configured. A machine's first agent gets the default port, which firewall rules name.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::clock;

pub(super) const DEFAULT: u16 = 6577;
/// Further agents pick a random port among `DRAWN_COUNT` ports that start here, at the port of Amazon's agent.
const DRAWN_FIRST: u16 = 51679;
const DRAWN_COUNT: usize = 2000;
/// A file that names the data directory that owns the default port, even while its agent is stopped. Only root can write the file.
const RESERVATION: &str = "/run/quorate-metadata-port";

pub(super) fn choose(data_dir: &Path) -> u16 {
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let draw = || DRAWN_FIRST + u16::try_from(clock::index_below(DRAWN_COUNT)).unwrap_or(0);
    let default = Some(DEFAULT).filter(|port| is_free(port) && reserve_default(data_dir));
    default
        .or_else(|| std::iter::repeat_with(draw).take(DRAWN_COUNT).find(is_free))
        .unwrap_or(DRAWN_FIRST)
}

/// Tries to reserve the default port. Returns whether `data_dir` now owns it.
pub(super) fn reserve_default(data_dir: &Path) -> bool {
    reserve(Path::new(RESERVATION), data_dir).unwrap_or(false)
}

fn reserve(reservation: &Path, data_dir: &Path) -> io::Result<bool> {
    let mut file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(reservation)?;
    file.lock()?;
    let (own, mut owner) = (data_dir.canonicalize()?, String::new());
    file.read_to_string(&mut owner)?;
    if Path::new(&owner).exists() {
        return Ok(own == Path::new(&owner));
    }
    file.set_len(0)?;
    file.write_all_at(own.as_os_str().as_encoded_bytes(), 0)
        .map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_port_stays_with_a_data_directory_until_that_is_deleted() {
        let [run, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let gets = |data_dir: &Path| reserve(&run.path().join("port"), data_dir).unwrap();
        assert!(gets(first.path()) && !gets(second.path()) && gets(first.path()));
        drop(first);
        assert!(gets(second.path()));
    }
}
