//! Reads the cluster's event stream (server-sent events). If a node fails, the reader resumes on another node from the last
//! cursor, which the API calls a point.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{ANSWER_BYTES_MAX, Client, PAUSE_MAX, PAUSE_MIN};
use crate::error::ClientError;
use crate::message::{Message, RequestTarget};

/// The read timeout. A healthy node sends a keepalive every 15 seconds.
const SILENCE: Duration = Duration::from_secs(40);

/// Selects the events to read.
#[derive(Clone, Debug, Default)]
pub struct EventQuery {
    /// The cursor after which to start: `INDEX.PLACE`, or `kept` for all retained events. `None` selects only new events.
    pub after: Option<String>,
    /// Selects one cluster's events, by cluster name or ARN.
    pub cluster: Option<String>,
    /// Selects one event type: task, instance, service or deployment.
    pub kind: Option<String>,
    /// Whether to keep waiting for new events after the existing events have been read.
    pub follows: bool,
}

/// An event received from the stream.
#[derive(Clone, Debug, PartialEq)]
pub struct ToldEvent {
    /// The cursor after this event, from which a reader can resume.
    pub point: String,
    /// Its type: task, instance, service or deployment.
    pub kind: String,
    /// The event in EventBridge's format.
    pub event: Value,
}

/// A reader of the stream.
pub struct Events {
    client: Client,
    query: EventQuery,
    stream: Option<Stream>,
}

/// A connection to one node.
struct Stream {
    body: Incoming,
    lines: SseParser,
    index: usize,
}

impl Client {
    /// Creates an event reader. It connects on the first call of [`Events::next`].
    #[must_use]
    pub fn events(&self, query: EventQuery) -> Events {
        Events {
            client: self.clone(),
            query,
            stream: None,
        }
    }
}

impl Events {
    /// Returns the next event. If the query does not follow the stream, returns `None` after the last event.
    ///
    /// # Errors
    /// `EventsGoneException` if no node retains the events after the cursor. Otherwise the last error, if no node was reachable
    /// within the client's timeout.
    pub async fn next(&mut self) -> Result<Option<ToldEvent>, ClientError> {
        loop {
            let mut stream = match self.stream.take() {
                Some(stream) => stream,
                None => self.connect().await?,
            };
            let Some(message) = stream.message().await else {
                // The connection broke or the node stopped. Resume on the next node.
                self.client.leave(stream.index);
                continue;
            };
            if let Some(point) = message.id {
                self.query.after = Some(point);
            }
            match message.name.as_str() {
                "end" => return Ok(None),
                // Another node may retain older events. If no node does, reconnecting fails.
                "gap" => self.client.leave(stream.index),
                "" => self.stream = Some(stream),
                kind => {
                    let event = serde_json::from_str(&message.data);
                    let event = event.map_err(|error| self.malformed(&error.to_string()))?;
                    self.stream = Some(stream);
                    return Ok(Some(ToldEvent {
                        point: self.point().unwrap_or_default().to_owned(),
                        kind: kind.to_owned(),
                        event,
                    }));
                }
            }
        }
    }

    /// The last cursor received, from which another reader can resume.
    #[must_use]
    pub fn point(&self) -> Option<&str> {
        self.query.after.as_deref()
    }

    /// Tries all nodes in turn, retrying until the client's timeout.
    async fn connect(&mut self) -> Result<Stream, ClientError> {
        let deadline = Instant::now() + self.client.shared.timeout;
        let mut pause = PAUSE_MIN;
        loop {
            let error = match self.connect_once(deadline).await {
                Ok(stream) => return Ok(stream),
                Err(error) => error,
            };
            if !error.is_passing() || Instant::now() + pause >= deadline {
                return Err(error);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Connects to the first node that can serve the cursor. A node that no longer retains those events is skipped. Any other
    /// rejection is final, because every node would return it.
    async fn connect_once(&self, deadline: Instant) -> Result<Stream, ClientError> {
        let message = Message::get(self.target());
        let (body, index) = self.client.open_any(&message, deadline, is_gone).await?;
        Ok(Stream {
            body,
            lines: SseParser::default(),
            index,
        })
    }

    fn target(&self) -> RequestTarget {
        let pairs = [
            ("after", self.query.after.as_deref()),
            ("cluster", self.query.cluster.as_deref()),
            (
                "follow",
                Some(if self.query.follows { "true" } else { "false" }),
            ),
            ("type", self.query.kind.as_deref()),
        ];
        let given = pairs.into_iter();
        RequestTarget::get(
            "/events",
            given.filter_map(|(name, value)| value.map(|value| (name, value))),
        )
    }

    fn malformed(&self, detail: &str) -> ClientError {
        ClientError::Malformed {
            endpoint: "the stream of events".to_owned(),
            status: 200,
            detail: detail.to_owned(),
        }
    }
}

fn is_gone(error: &ClientError) -> bool {
    error.code() == Some("EventsGoneException")
}

impl Stream {
    /// The next message; `None` if the connection broke, ended or has been silent for too long.
    async fn message(&mut self) -> Option<Received> {
        loop {
            if let Some(message) = self.lines.complete.pop_front() {
                return Some(message);
            }
            let frame = timeout(SILENCE, self.body.frame()).await.ok()??.ok()?;
            if let Ok(bytes) = frame.into_data() {
                self.lines.take(&bytes);
            }
            if self.lines.rest.len() > ANSWER_BYTES_MAX {
                return None;
            }
        }
    }
}

/// A server-sent event. An event without data only advances the cursor.
#[derive(Debug, Default, PartialEq)]
struct Received {
    id: Option<String>,
    name: String,
    data: String,
}

/// An incremental parser for server-sent events.
#[derive(Default)]
struct SseParser {
    rest: Vec<u8>,
    part: Received,
    complete: VecDeque<Received>,
}

impl SseParser {
    fn take(&mut self, bytes: &Bytes) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.rest.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let line = std::mem::take(&mut self.rest);
                self.line(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']));
            }
        }
    }

    fn line(&mut self, line: &str) {
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match name {
            "" if line.is_empty() => self.complete.push_back(std::mem::take(&mut self.part)),
            "id" => self.part.id = Some(value.to_owned()),
            "event" => value.clone_into(&mut self.part.name),
            "data" => self.part.data.push_str(value),
            // Ignore comments, and fields added by later versions.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_messages_however_they_are_cut() {
        let text = b": quorate\nid: 4.0\n\nid: 5.1\nevent: task\ndata: {\"a\":\ndata: 1}\r\n\r\n";
        for size in 1..text.len() {
            let mut lines = SseParser::default();
            for piece in text.chunks(size) {
                lines.take(&Bytes::copy_from_slice(piece));
            }
            let received = |id: &str, name: &str, data: &str| Received {
                id: Some(id.to_owned()),
                name: name.to_owned(),
                data: data.to_owned(),
            };
            let expected = [
                received("4.0", "", ""),
                received("5.1", "task", "{\"a\":1}"),
            ];
            assert_eq!(lines.complete, expected);
        }
    }
}
