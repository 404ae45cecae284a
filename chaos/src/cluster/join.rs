//! Changes to the members of a running cluster: another node on the same machine, or other settings.

use std::collections::BTreeMap;

use super::error::while_;
use super::member::{Addresses, Member, Role};
use super::process::Invocation;
use super::{Cluster, ClusterError, ports};

/// Settings that are the new node's own, each with a value; the others it has from the first.
const OWN: [&str; 6] = [
    "--node-id",
    "--nodes",
    "--api",
    "--peer",
    "--health",
    "--data-dir",
];

impl Cluster {
    /// Changes the arguments and the variables with which a member is started from now on.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn reconfigure(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Vec<String>, &mut BTreeMap<String, String>),
    ) -> Result<(), ClusterError> {
        self.member(name)?;
        if let Some(member) = self
            .state
            .members
            .iter_mut()
            .find(|member| member.name == name)
        {
            change(
                &mut member.invocation.arguments,
                &mut member.invocation.environment,
            );
        }
        self.save()
    }

    /// Starts a node more, which joins by `token`; gives its name. It does not wait until it serves.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn join(&mut self, token: &str) -> Result<String, ClusterError> {
        let id = token.split('.').next().unwrap_or_default();
        let name = format!("n{id}");
        let free = ports::free(3).map_err(while_("find free ports"))?;
        let local = |at: usize| format!("127.0.0.1:{}", free[at]);
        let addresses = Addresses {
            api: local(0),
            peer: local(1),
            health: local(2),
        };
        let first = self.member("n1")?.invocation.clone();
        let mut arguments = shared(&first.arguments);
        let data_dir = self.directory.join(&name).to_string_lossy().into_owned();
        let own = [
            ("--join", token),
            ("--api", &addresses.api),
            ("--peer", &addresses.peer),
            ("--health", &addresses.health),
            ("--data-dir", &data_dir),
        ];
        arguments.extend(
            own.into_iter()
                .flat_map(|(flag, value)| [flag.to_owned(), value.to_owned()]),
        );
        let invocation = Invocation {
            arguments,
            log: self.directory.join(format!("{name}.log")),
            ..first
        };
        let nodes = self.state.members.iter();
        let nodes = nodes.filter(|member| member.role == Role::Node).count();
        self.state.members.insert(
            nodes,
            Member {
                name: name.clone(),
                role: Role::Node,
                addresses: Some(addresses),
                process: None,
                invocation,
            },
        );
        self.start(&name)?;
        Ok(name)
    }
}

/// The arguments without those that belong to one node.
fn shared(arguments: &[String]) -> Vec<String> {
    let mut rest = arguments.iter();
    let mut kept = Vec::new();
    while let Some(argument) = rest.next() {
        if OWN.contains(&argument.as_str()) {
            rest.next();
        } else {
            kept.push(argument.clone());
        }
    }
    kept
}
