//! Identifies the peer of a connection to the peer port, and decides which RPCs it may call. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_pki::{Authorities, PublicKey, VerifyError};
use rustls::pki_types::CertificateDer;

use super::store::Stored;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// No TLS: an older node, or an agent without a token.
    Plain,
    /// TLS without a valid certificate.
    Stranger(Option<VerifyError>),
    /// Certified by this generation of the CA, as a node or else as an agent.
    Certified {
        generation: usize,
        node: Option<u64>,
    },
}

/// A class of RPCs that share one access rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rpc {
    /// RPCs for joining. The request authenticates itself with a token or an invitation.
    Join,
    /// `Raft.Admit`, by which a node also learns that it was removed.
    Admit,
    Agent,
    /// Everything else, including what is added later.
    Node,
}

impl Rpc {
    pub(super) fn of(path: &str) -> Self {
        match path {
            "/quorate.machine.v1.Machines/CertifyAgent"
            | "/quorate.machine.v1.Machines/InviteNode"
            | "/quorate.peer.v1.Relay/Join" => Self::Join,
            "/quorate.peer.v1.Raft/Admit" => Self::Admit,
            "/quorate.agent.v1.AgentGateway/Session"
            | "/quorate.agent.v1.TaskApi/Forward"
            | "/quorate.blobs.v1.Images/Pull" => Self::Agent,
            _ if path.starts_with("/quorate.monitoring.v1.AgentMonitoring/") => Self::Agent,
            _ if path.starts_with("/quorate.agent.v1.VolumeRepositories/") => Self::Agent,
            _ => Self::Node,
        }
    }
}

impl Peer {
    /// Identifies a peer by the certificate chain that it presented.
    pub(super) fn of(
        chain: &[CertificateDer<'_>],
        authorities: &Authorities,
        now: Duration,
    ) -> Self {
        let Some(certificate) = chain.first().filter(|one| PublicKey::of(one).is_some()) else {
            return Self::Stranger(None);
        };
        let mut refusal = VerifyError::OtherAuthority;
        for (generation, fingerprint) in authorities.trusted() {
            match quorate_pki::verify_client(chain, fingerprint, now) {
                Ok(()) => {
                    return Self::Certified {
                        generation,
                        node: quorate_pki::node_id(certificate),
                    };
                }
                Err(VerifyError::OtherAuthority) => {}
                Err(other) => refusal = other,
            }
        }
        Self::Stranger(Some(refusal))
    }

    /// Checks whether this peer may call `rpc`. The error text is sent to the caller.
    pub(super) fn may_call(
        &self,
        rpc: Rpc,
        stored: &Stored,
        removed: &BTreeSet<u64>,
    ) -> Result<(), String> {
        let why = match (self, rpc) {
            (Self::Plain, Rpc::Agent) if stored.settings.is_closed => "this cluster accepts only agents that joined with a token; run the line that `quorate token create` prints".to_owned(),
            (Self::Plain, Rpc::Join | Rpc::Admit | Rpc::Node) if stored.requires_node_tls() => "this cluster requires TLS of nodes; upgrade this program".to_owned(),
            (Self::Plain, _) | (_, Rpc::Join) => return Ok(()),
            (Self::Stranger(None), _) => "the caller has no certificate of this cluster".to_owned(),
            (Self::Stranger(Some(why)), _) => format!("the caller is not trusted: {why}"),
            (Self::Certified { generation, .. }, _) if *generation < stored.settings.first_trusted => "the caller's certificate predates a CA rotation".to_owned(),
            (Self::Certified { node: None, .. }, Rpc::Admit | Rpc::Node) => "an agent cannot call the RPCs of nodes".to_owned(),
            (Self::Certified { node: Some(_), .. }, Rpc::Agent) => "a node's certificate is not valid for a container instance".to_owned(),
            (Self::Certified { node: Some(id), .. }, Rpc::Node) if removed.contains(id) => format!("node {id} was removed from the cluster"),
            (Self::Certified { .. }, _) => return Ok(()),
        };
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The RPC classes that `peer` may call, one letter each: `J` for Join, `a` for Admit, `g` for Agent, `n` for Node.
    fn allowed(peer: &Peer, stored: &Stored) -> String {
        let all = [
            (Rpc::Join, 'J'),
            (Rpc::Admit, 'a'),
            (Rpc::Agent, 'g'),
            (Rpc::Node, 'n'),
        ]
        .into_iter();
        all.filter(|(rpc, _)| peer.may_call(*rpc, stored, &BTreeSet::from([2])).is_ok())
            .map(|(_, letter)| letter)
            .collect()
    }

    #[test]
    fn each_step_of_securing_a_cluster_takes_rights_away() {
        let certified = |node| Peer::Certified {
            generation: 0,
            node,
        };
        let peers = [
            Peer::Plain,
            Peer::Stranger(None),
            certified(None),
            certified(Some(1)),
            certified(Some(2)),
        ];
        let table = |stored: &Stored| peers.each_ref().map(|peer| allowed(peer, stored));
        let mut stored = Stored::default();
        assert_eq!(table(&stored), ["Jagn", "J", "Jg", "Jan", "Ja"]);
        stored.has_verified_nodes = true;
        assert_eq!(table(&stored), ["g", "J", "Jg", "Jan", "Ja"]);
        stored.settings.is_closed = true;
        assert_eq!(table(&stored), ["", "J", "Jg", "Jan", "Ja"]);
        stored.settings.first_trusted = 1;
        assert_eq!(table(&stored), ["", "J", "J", "J", "J"]);
    }
}
