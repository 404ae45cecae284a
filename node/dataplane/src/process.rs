//! The main loop of the data-plane process, and its replacement without downtime.
//!
//! A new process takes over the listening sockets and then writes the pid file. The old process stops accepting, and exits when
//! its last connection has closed. Removing the pid file stops both processes.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::info;

use crate::dns::Server;
use crate::file_events::FileEvents;
use crate::handover::{self, Handover};
use crate::journal::JournalReader;
use crate::proxy::Proxy;
use crate::status::StatusFile;
use crate::table::{Table, gateway};

/// The firewall redirects the gateway's port 53 here, so that a resolver of the machine can keep that port.
pub const DNS_PORT: u16 = 6574;
/// The least time between two readings of the table and the pid file.
const POLL: Duration = Duration::from_millis(50);

/// The path of the pid file. On the task network it is named after the gateway address, which outlives a data directory.
#[must_use]
pub fn pid_file(directory: &Path, gateway: Option<Ipv4Addr>) -> PathBuf {
    let Some(gateway) = gateway else {
        return directory.join("dataplane.pid");
    };
    let namespace = fs::metadata("/proc/self/ns/net").map_or(0, |found| found.ino());
    PathBuf::from(format!("/run/quorate-dataplane-{namespace}-{gateway}.pid"))
}

struct Follower {
    journal: JournalReader,
    table: Table,
    dns: Arc<Server>,
    proxy: Proxy,
}

impl Follower {
    /// Applies what the agent has written, and returns this instance's gateway.
    fn follow(&mut self) -> io::Result<Option<Ipv4Addr>> {
        let changes = self.table.apply_all(self.journal.poll()?);
        if !changes.is_empty() {
            self.dns.update(&changes, &self.table);
            self.proxy.apply(&changes, &self.table);
        }
        Ok(self.table.own().map(|own| gateway(own.subnet)))
    }
}

/// Serves the endpoint table in `directory` until a new process takes over or the pid file is removed.
pub async fn run(directory: &Path) -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    let proxy = Proxy::new(directory, handover::inherit(directory));
    let dns = Arc::new(Server::new(proxy.names()));
    let mut follower = Follower {
        journal: JournalReader::new(directory),
        table: Table::default(),
        dns,
        proxy,
    };
    let address = follower.follow()?;
    let mut serving = address
        .map(|address| follower.dns.listen(SocketAddrV4::new(address, DNS_PORT)))
        .transpose()?;
    let (mut status, handover) = (StatusFile::new(directory), Handover::listen(directory)?);
    status.write(follower.proxy.tick(&follower.table));
    let (path, pid) = (pid_file(directory, address), std::process::id().to_string());
    quorate_files::write_unsynced(&path, pid.as_bytes())?;
    info!(?address, "serving");
    // Only a missing file stops the process. Other errors, such as too many open files, are transient.
    let is_gone = |error: &io::Error| error.kind() == ErrorKind::NotFound;
    let (mut dns_drain, events) = (None, FileEvents::watch(&[directory, &path]));
    while !follower.proxy.is_done() {
        let earliest = Instant::now() + POLL;
        if let (Ok(events), Some(pause)) = (&events, follower.proxy.next_tick()) {
            let _ = timeout(pause, events.changed()).await;
        }
        sleep_until(earliest).await;
        match fs::read_to_string(&path) {
            Err(error) if is_gone(&error) => break,
            Ok(owner) if owner != pid => {
                follower.proxy.retire();
                dns_drain =
                    dns_drain.or(serving.take().map(|serving| tokio::spawn(serving.drain())));
            }
            _ => handover.serve(follower.proxy.sockets()),
        }
        if follower
            .follow()
            .map_or_else(|error| is_gone(&error), |now| now != address)
        {
            if fs::read_to_string(&path).is_ok_and(|owner| owner == pid) {
                fs::remove_file(&path)?;
            }
            break;
        }
        status.write(follower.proxy.tick(&follower.table));
    }
    follower.proxy.flush_traffic();
    drop((follower, status));
    if let Some(drain) = dns_drain.or(serving.map(|serving| tokio::spawn(serving.drain()))) {
        drain.await?;
    }
    Ok(())
}
