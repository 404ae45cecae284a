//! Follows the engine's events, so that the agent learns of changes without listing its containers often.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::api::EventsOptionsBuilder;
use super::{Docker, labels};

/// The events that trigger a listing: changes that the agent did not cause. The events of each health check run are left out.
const EVENTS: [&str; 3] = ["die", "destroy", "health_status"];
/// The pause before resubscribing to events after the engine has disconnected.
const EVENTS_AGAIN: Duration = Duration::from_secs(1);

impl Docker {
    pub(super) async fn watch_events(&self, wakeup: Arc<Notify>) -> ! {
        loop {
            let filters = HashMap::from([
                ("type", vec!["container"]),
                ("label", vec![labels::INSTANCE]),
                ("event", EVENTS.to_vec()),
            ]);
            let mut events = Box::pin(self.engine.events(Some(
                EventsOptionsBuilder::default().filters(&filters).build(),
            )));
            while let Some(Ok(event)) = events.next().await {
                if let Some(id) = event.actor.as_ref().and_then(|it| it.id.as_ref()) {
                    match event.action.as_deref() {
                        Some("die") => self.note_possible_exit(id),
                        Some("destroy") => _ = self.maybe_exited.lock().remove(id),
                        _ => {}
                    }
                }
                wakeup.notify_one();
                // The engine does not restart a keeper that was stopped by hand, and a prune may follow at once.
                if let Some(id) = event
                    .actor
                    .filter(|it| it.attributes.as_ref().is_some_and(labels::is_keeper))
                    .and_then(|it| it.id)
                {
                    let _ = self.engine.start_container(&id, None).await;
                }
            }
            sleep(EVENTS_AGAIN).await;
            wakeup.notify_one();
        }
    }
}
