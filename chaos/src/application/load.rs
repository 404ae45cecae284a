//! The application's client: it reads a page and writes a row, through each machine's balancer in turn.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Serialize;

use super::ADDRESSES;

const PAUSE: Duration = Duration::from_millis(100);
/// Longer than a balancer waits for a dead target before it tries another.
const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 4096;

/// Request counts for either page reads or row writes.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Requests {
    /// Requests that have completed, successfully or not.
    pub sent: u64,
    /// Requests that did not get the expected response.
    pub failed: u64,
}

#[derive(Default)]
pub(super) struct Record {
    /// Page reads, which do not need the database.
    pub(super) pages: Requests,
    pub(super) writes: Requests,
    pub(super) acknowledged: BTreeSet<u64>,
    /// The machine that is cut off. Clients avoid it, as they do when DNS no longer lists it.
    pub(super) avoided: Option<&'static str>,
    /// The number of consecutive successful requests, as `[pages, writes]`.
    pub(super) streaks: [usize; 2],
}

/// Sends requests until it is dropped.
pub(super) struct Load(Arc<Mutex<Record>>);

impl Load {
    pub(super) fn start(network: &File) -> io::Result<Self> {
        let record = Arc::new(Mutex::default());
        for is_writer in [false, true] {
            let (network, record) = (network.try_clone()?, Arc::downgrade(&record));
            let send = move || {
                let entered =
                    move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
                entered.expect("root can enter the network that it made");
                for (row, address) in (1..).zip(ADDRESSES.into_iter().cycle()) {
                    let Some(record) = record.upgrade() else {
                        return;
                    };
                    Self(record).request(address, is_writer.then_some(row));
                    thread::sleep(PAUSE);
                }
            };
            thread::Builder::new().spawn(send)?;
        }
        Ok(Self(record))
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self, address: &'static str, row: Option<u64>) {
        if self.record().avoided == Some(address) {
            return;
        }
        let (path, expected) = match row {
            Some(row) => (format!("/cgi-bin/add?{row}"), "stored"),
            None => ("/".to_owned(), "hello"),
        };
        let is_good = get(address, &path).is_ok_and(|body| body.trim_end().ends_with(expected));
        let mut record = self.record();
        record.acknowledged.extend(row.filter(|_| is_good));
        // A request to a machine that was cut off meanwhile says nothing about the others.
        if record.avoided == Some(address) {
            return;
        }
        let streak = &mut record.streaks[usize::from(row.is_some())];
        *streak = if is_good { *streak + 1 } else { 0 };
        let requests = if row.is_some() {
            &mut record.writes
        } else {
            &mut record.pages
        };
        requests.sent += 1;
        requests.failed += u64::from(!is_good);
    }
}

fn get(address: &str, path: &str) -> io::Result<String> {
    let address = SocketAddr::new(address.parse().map_err(io::Error::other)?, 80);
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream
        .take(RESPONSE_BYTES_MAX)
        .read_to_string(&mut response)?;
    Ok(response)
}
