//! The services of a node behind its listeners: started on top of Raft, exposed as gRPC routes, and shut down in order.
//!
//! Sockets, HTTP and health are not here: [`crate::run`] adds them, and the simulation uses its own network instead.

use std::sync::Arc;

use quorate_blobstore::BlobStore;
use quorate_core::{ArnScope, Policy};
use quorate_raft::Consensus;
use quorate_services::keychain::Keychain;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

use crate::controllers::{Outside, RealOutside, Runner};
use crate::dispatch::Dispatch;
use crate::executor::Executor;
use crate::gateway::Gateway;
use crate::planner::Planner;
use crate::registry::Registry;

/// The running services of one node.
pub struct NodeServices {
    consensus: Consensus,
    dispatch: Dispatch,
    gateway: Gateway,
    /// Ends the planner's queue, the controllers and the blob store.
    leader_stop: CancellationToken,
    leader: TaskTracker,
}

impl NodeServices {
    /// Starts all services on `consensus`, on the caller's runtime, without scaling groups.
    #[must_use]
    pub fn open(
        consensus: Consensus,
        arn_scope: ArnScope,
        policy: Policy,
        keychain: Arc<Keychain>,
    ) -> Self {
        Self::open_with(
            consensus,
            arn_scope,
            policy,
            Arc::clone(&keychain),
            |executor| {
                Arc::new(RealOutside {
                    adviser: crate::controllers::acme::Adviser::default(),
                    health_port: 0,
                    executor: executor.clone(),
                    keychain,
                    groups: Default::default(),
                })
            },
        )
    }

    /// Like [`open`](Self::open), but `outside` supplies the controllers' interface to external systems.
    #[must_use]
    pub fn open_with(
        consensus: Consensus,
        arn_scope: ArnScope,
        policy: Policy,
        keychain: Arc<Keychain>,
        outside: impl FnOnce(&Executor) -> Arc<dyn Outside>,
    ) -> Self {
        let (leader_stop, leader) = (CancellationToken::new(), TaskTracker::new());
        let node = consensus.status().node;
        let dispatch = Dispatch::with_policy(
            consensus.clone(),
            arn_scope.clone(),
            Arc::clone(&keychain),
            node,
            &policy,
        );
        let planner = Planner::start(consensus.clone(), leader_stop.clone(), &leader);
        let gateway = Gateway::new(consensus.clone(), planner, arn_scope, policy, keychain);
        let runner = Runner {
            consensus: consensus.clone(),
            executor: gateway.executor().clone(),
            outside: outside(gateway.executor()),
            registry: Arc::clone(&gateway.registry),
        };
        leader.spawn(
            leader_stop
                .clone()
                .run_until_cancelled_owned(Box::pin(runner.run_all())),
        );
        Self {
            gateway,
            consensus,
            dispatch,
            leader_stop,
            leader,
        }
    }

    /// Starts the blob store and the registry. Call it once, before [`routes`](Self::routes).
    pub fn open_registry(&self, settings: quorate_blobstore::StoreSettings) -> Arc<Registry> {
        Arc::clone(self.gateway.registry.get_or_init(|| {
            let store =
                BlobStore::start(self.consensus.clone(), settings, self.leader_stop.clone());
            Arc::new(Registry::new(
                self.consensus.clone(),
                self.gateway.executor().clone(),
                store,
            ))
        }))
    }

    /// The Raft node that all services use.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// The entry point for API calls.
    #[must_use]
    pub fn gateway(&self) -> Gateway {
        self.gateway.clone()
    }

    /// The gRPC services for nodes and agents. Serve them in [`Consensus::runtime`].
    #[must_use]
    pub fn routes(&self) -> Routes {
        let routes = Routes::new(self.consensus.raft_service())
            .add_service(self.gateway.relay_service())
            .add_service(self.gateway.machine_service())
            .add_service(self.dispatch.service());
        match self.gateway.registry.get() {
            Some(registry) => registry.routes(routes),
            None => routes,
        }
    }

    /// Ends the services in order: disconnects agents, stops the leader's work, transfers leadership, and closes the log. Stop
    /// the API listener first, and keep the peer listener running until this returns.
    pub async fn close(self) {
        self.dispatch.shutdown().await;
        self.leader_stop.cancel();
        self.leader.close();
        self.leader.wait().await;
        self.consensus.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;
    use quorate_core::ids::NodeId;
    use tokio::time::Instant;
    use tonic::Status;
    use tower::{ServiceExt as _, service_fn};

    use super::*;
    use crate::gateway::{Answer, Call, Principal, Service};
    use quorate_raft::{
        Connect, ConsensusConfig, EngineKind, Member, StopReason, Threads, Wire, start,
    };

    /// How long a call may take, elections included: the machines that run tests are busy.
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// The routes at each address.
    type Network = Arc<Mutex<BTreeMap<String, Routes>>>;

    fn connect(network: &Network) -> Connect {
        let network = Arc::clone(network);
        Connect::new(move |address| {
            let (network, address) = (Arc::clone(&network), address.to_owned());
            Wire::new(service_fn(move |request: http::Request<_>| {
                let routes = network.lock().get(&address).cloned();
                async move {
                    let routes = routes.ok_or_else(|| Status::unavailable("nobody is there"))?;
                    routes
                        .oneshot(request)
                        .await
                        .map_err(|never| match never {})
                }
            }))
        })
    }

    fn member(node: u64) -> Member {
        Member {
            node: NodeId(node),
            peer_address: format!("n{node}:6571"),
            api_address: format!("n{node}:6570"),
        }
    }

    async fn open(node: u64, directory: &Path, network: &Network) -> NodeServices {
        let members = (1..=3).map(member).collect();
        let place = directory.join(node.to_string());
        let mut config = ConsensusConfig::new(NodeId(node), members, place);
        config.engine = EngineKind::Segments;
        config.threads = Threads::Shared;
        config.connect = connect(network);
        let arn_scope = ArnScope {
            region: "us-east-1".into(),
            account: "000000000000".into(),
        };
        let keychain = Arc::new(Keychain::new([7; 32]));
        let services = NodeServices::open(
            start(config).await.unwrap(),
            arn_scope,
            Policy::default(),
            keychain,
        );
        let address = member(node).peer_address;
        network.lock().insert(address, services.routes());
        services
    }

    async fn call(
        services: &NodeServices,
        number: u32,
        operation: &str,
        body: &'static str,
    ) -> Answer {
        let call = Call {
            service: Service::Ecs,
            operation: operation.to_owned(),
            body: body.into(),
            request_id: format!("{number:032x}"),
            principal: Principal {
                arn: "arn:aws:iam::000000000000:user/dev".into(),
                account: "000000000000".into(),
                access_key_id: "AK".into(),
                user_id: "AIDADEV".into(),
                context: quorate_aws::sigv4::CallContext::internal(),
            },
            at: None,
            deadline: Instant::now() + TIMEOUT,
        };
        services.gateway().call(call).await
    }

    #[tokio::test]
    async fn nodes_without_sockets_are_a_cluster_too() {
        let directory = tempfile::tempdir().unwrap();
        let network = Network::default();
        let mut nodes = Vec::new();
        for node in 1..=3 {
            nodes.push(open(node, directory.path(), &network).await);
        }
        let create = r#"{"clusterName":"c"}"#;
        let describe = r#"{"clusters":["c"]}"#;
        // Two of these calls are forwarded to the leader.
        for (number, services) in (1..).zip(&nodes) {
            let answer = call(services, number, "CreateCluster", create).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        // A node leaves; the others go on without it.
        let gone = nodes.remove(0);
        network.lock().remove(&member(1).peer_address);
        let consensus = gone.consensus().clone();
        gone.close().await;
        assert_eq!(consensus.stopped().await, StopReason::Shutdown);
        for (number, services) in (11..).zip(&nodes) {
            let answer = call(services, number, "DescribeClusters", describe).await;
            let found = String::from_utf8_lossy(&answer.body).contains("cluster/c");
            assert!(answer.status == 200 && found, "{answer:?}");
        }
        for services in nodes {
            services.close().await;
        }
    }
}
