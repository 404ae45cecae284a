//! The life of the data-plane process. A successor binds the same port and then writes the pid file, which ends its predecessor.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use crate::dns::Server;
use crate::journal::JournalReader;
use crate::table::{Table, gateway};

/// The firewall redirects port 53 of the gateway here, which leaves port 53 to the machine's own resolver and to tasks.
pub const DNS_PORT: u16 = 6574;
const POLL: Duration = Duration::from_millis(50);

/// The file with the id of the process that serves at `gateway`, in this network namespace.
#[must_use]
pub fn pid_file(gateway: Ipv4Addr) -> PathBuf {
    let namespace = fs::metadata("/proc/self/ns/net").map_or(0, |found| found.ino());
    PathBuf::from(format!("/run/quorate-dataplane-{namespace}-{gateway}.pid"))
}

/// Serves until a successor takes over, the pid file or the table is removed, or the instance gets another subnet.
pub async fn run(directory: &Path) -> io::Result<()> {
    let (mut journal, mut table, server) = (
        JournalReader::new(directory),
        Table::default(),
        Arc::new(Server::default()),
    );
    let mut follow = |table: &mut Table| {
        for update in journal.poll()? {
            server.update(&table.apply(update), table);
        }
        Ok::<_, io::Error>(table.own().map(|own| gateway(own.subnet)))
    };
    let address = follow(&mut table)?
        .ok_or_else(|| io::Error::other("the table has no subnet for this instance"))?;
    let serving = server.listen(SocketAddrV4::new(address, DNS_PORT))?;
    let (path, pid) = (pid_file(address), std::process::id().to_string());
    let draft = path.with_extension(&pid);
    fs::write(&draft, &pid).and_then(|()| fs::rename(&draft, &path))?;
    info!(%address, "serving DNS");
    loop {
        sleep(POLL).await;
        // Other errors, such as too many open files, pass.
        let is_gone = |error: &io::Error| error.kind() == ErrorKind::NotFound;
        if fs::read_to_string(&path).map_or_else(|error| is_gone(&error), |owner| owner != pid) {
            break;
        }
        if follow(&mut table).map_or_else(|error| is_gone(&error), |now| now != Some(address)) {
            fs::remove_file(&path)?;
            break;
        }
    }
    serving.drain().await;
    Ok(())
}
