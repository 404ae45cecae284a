//! A machine's copy of the endpoint table, and what its DNS server would answer. Both outlast the agent, as on a real machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_agent::NetworkMember;
use quorate_dataplane::{Names, Table};
use quorate_proto::agent::{NetworkOffer, TableUpdate};

/// The address of each task in DNS, by the task's id.
pub type Answers = Arc<BTreeMap<String, Ipv4Addr>>;

pub(super) struct Dns {
    host: Ipv4Addr,
    state: Mutex<(Table, Names, Answers)>,
}

impl Dns {
    pub(super) fn new(host: Ipv4Addr) -> Self {
        Self {
            host,
            state: Mutex::default(),
        }
    }

    pub(super) fn answers(&self) -> Answers {
        Arc::clone(&self.state.lock().2)
    }
}

impl NetworkMember for Dns {
    fn offer(&self) -> NetworkOffer {
        NetworkOffer {
            host: self.host.into(),
            ..NetworkOffer::default()
        }
    }

    fn receive(&self, update: TableUpdate) {
        let (table, names, answers) = &mut *self.state.lock();
        names.apply(&table.apply(update));
        *answers = Arc::new(
            names
                .healthy()
                .map(|(_, task, address)| (task.to_owned(), address))
                .collect(),
        );
    }
}
