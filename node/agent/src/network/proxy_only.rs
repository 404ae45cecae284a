//! Runs the data plane on an instance that has not joined the task network. Such an instance needs it only to serve load balancers.

use std::io;
use std::time::Duration;

use quorate_dataplane::JournalWriter;
use quorate_proto::agent::{NetworkOffer, ProxyStatus, TableUpdate};
use tokio::time::timeout;

use super::NetworkMember;
use super::dataplane::Dataplane;
use crate::config::Config;

/// How soon a process that has died is started again.
const ENSURE_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct ProxyOnly(Dataplane);

impl ProxyOnly {
    pub(crate) fn new(config: &Config) -> io::Result<Self> {
        Dataplane::new(config, None).map(Self)
    }

    pub(crate) async fn run(&self) -> ! {
        let (mut journal, mut table) = JournalWriter::open(&self.0.directory);
        loop {
            let changes = table.apply_all(self.0.take_updates());
            if table.ingress().is_some() || journal.exists() {
                let (written, ensured) = (
                    journal.write(&changes, &table),
                    self.0.ensure_for_ingress(&table).await,
                );
                self.0.note(
                    &table,
                    written.and(ensured).err().map(|error| error.to_string()),
                );
            } else {
                self.0.note(&table, None);
            }
            let _ = timeout(ENSURE_EVERY, self.0.inbox_changed.notified()).await;
        }
    }
}

impl NetworkMember for ProxyOnly {
    fn offer(&self) -> Option<NetworkOffer> {
        None
    }

    fn registered(&self, instance_id: &str, has_table: bool) {
        self.0.registered(instance_id, has_table);
    }

    fn receive(&self, update: TableUpdate) {
        self.0.receive(update);
    }

    fn proxy_status(&self) -> Option<ProxyStatus> {
        self.0.status()
    }
}
