//! Adds a node to a running cluster, or changes a member's settings.

use std::collections::BTreeMap;

use super::error::failed_to;
use super::member::{Addresses, Member, Role};
use super::process::Invocation;
use super::{Cluster, ClusterError, ports};

/// The flags that differ between nodes. Each takes a value. A new node copies all other flags from `n1`.
const PER_NODE_FLAGS: [&str; 6] = [
    "--node-id",
    "--nodes",
    "--api",
    "--peer",
    "--health",
    "--data-dir",
];

impl Cluster {
    /// Changes a member's arguments and environment variables. The change takes effect at the member's next start.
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

    /// Starts a new node that joins with `token`, and returns its name. Does not wait for the node to become ready.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn join(&mut self, token: &str) -> Result<String, ClusterError> {
        let id = token.split('.').next().unwrap_or_default();
        let name = format!("n{id}");
        let free = ports::free(3).map_err(failed_to("find free ports"))?;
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

/// Returns `arguments` without the node-specific flags and their values.
fn shared(arguments: &[String]) -> Vec<String> {
    let mut rest = arguments.iter();
    let mut kept = Vec::new();
    while let Some(argument) = rest.next() {
        if PER_NODE_FLAGS.contains(&argument.as_str()) {
            rest.next();
        } else {
            kept.push(argument.clone());
        }
    }
    kept
}
