//! Simulates the network for client calls, which go directly to a node's gateway. Sockets and request signing are not simulated.

use std::time::Duration;

use tokio::time::timeout;

use super::{Delivery, Network};
use crate::world::{Incarnation, Place};

/// How long a client waits beyond the node's deadline, for a response that may be in transit.
const TRANSIT_ALLOWANCE: Duration = Duration::from_secs(1);

/// The network-level result of a client's call.
#[derive(Debug)]
pub enum Reached<T> {
    /// The node responded.
    Answered(T),
    /// The connection was refused, because the node is down.
    Refused,
    /// No response arrived.
    Silence,
}

impl Network {
    /// Delivers a client's request to a node and returns the response. `answer` creates the handler, which is cancelled if the node dies.
    pub async fn reach<T, F>(
        &self,
        client: Place,
        node: Place,
        time_limit: Duration,
        answer: impl FnOnce() -> Option<(Incarnation, F)>,
    ) -> Reached<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let exchanged = async {
            if self.transmit(client, node).await == Delivery::Lost {
                return std::future::pending().await;
            }
            let Some((incarnation, handler)) = answer() else {
                return Reached::Refused;
            };
            // The handler continues after the client gives up, because a real listener does not always notice a disconnect.
            let handler = tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = incarnation.over() => None,
                    answer = handler => Some(answer),
                }
            });
            let answered = handler.await.ok().flatten();
            match (self.transmit(node, client).await, answered) {
                (Delivery::Arrived, Some(answer)) => Reached::Answered(answer),
                (Delivery::Arrived, None) => Reached::Silence,
                (Delivery::Lost, _) => std::future::pending().await,
            }
        };
        timeout(time_limit + TRANSIT_ALLOWANCE, exchanged)
            .await
            .unwrap_or(Reached::Silence)
    }
}
