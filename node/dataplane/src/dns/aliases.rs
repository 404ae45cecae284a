//! Resolves DNS aliases of services. An alias is visible only to the tasks in a given security group. This module does no I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_proto::agent::Name;
use quorate_proto::agent::table_entry::Value;

use super::names::Names;
use crate::table::{Change, Table};

#[derive(Default)]
pub(super) struct Aliases {
    /// The aliased services, keyed by `"NAME GROUP"` and then by service.
    services: BTreeMap<(String, String), Name>,
    /// This instance's subnet. `groups` holds the security groups of each task in that subnet.
    subnet: Option<Ipv4Net>,
    groups: BTreeMap<Ipv4Addr, Vec<String>>,
}

impl Aliases {
    pub(super) fn apply(&mut self, changes: &[Change], table: &Table) {
        let subnet = table.own().map(|own| own.subnet);
        if std::mem::replace(&mut self.subnet, subnet) != subnet {
            self.groups.clear();
            self.index(&Vec::from_iter(
                table.changes_of(|value| matches!(value, Value::Interface(_))),
            ));
        }
        self.index(changes);
    }

    fn index(&mut self, changes: &[Change]) {
        for old in changes.iter().flat_map(|it| &it.old) {
            match old {
                Value::Name(name) => keys(name).for_each(|key| drop(self.services.remove(&key))),
                Value::Interface(task) => drop(self.groups.remove(&task.address.into())),
                _ => {}
            }
        }
        for new in changes.iter().flat_map(|it| &it.new) {
            match new {
                Value::Name(name) => self.services.extend(keys(name).map(|key| {
                    (
                        key,
                        Name {
                            aliases: Vec::new(),
                            ..name.clone()
                        },
                    )
                })),
                Value::Interface(task)
                    if self
                        .subnet
                        .is_some_and(|it| it.contains(&Ipv4Addr::from(task.address))) =>
                {
                    drop(self.groups.insert(task.address.into(), task.groups.clone()));
                }
                _ => {}
            }
        }
    }

    /// Resolves `name` for a client task, using the first of the client's security groups that defines the name.
    pub(super) fn resolve(
        &self,
        names: &Names,
        name: &str,
        client: Ipv4Addr,
    ) -> Option<Vec<Ipv4Addr>> {
        let addresses = |service: &Name| match service.stable_address {
            0 => names.listed(service).map(|it| it.address).collect(),
            stable => vec![stable.into()],
        };
        self.groups.get(&client)?.iter().find_map(|group| {
            let first = (format!("{name} {group}"), String::new());
            let mut found = self
                .services
                .range(&first..)
                .take_while(|(key, _)| key.0 == first.0)
                .peekable();
            found.peek()?;
            Some(found.flat_map(|(_, service)| addresses(service)).collect())
        })
    }
}

fn keys(name: &Name) -> impl Iterator<Item = (String, String)> {
    name.aliases
        .iter()
        .map(|alias| (alias.clone(), name.service.clone()))
}
