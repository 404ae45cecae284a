//! The data channel of AWS Systems Manager Session Manager, as `session-manager-plugin` speaks it.
//!
//! Both sides number their messages and acknowledge the other's. The plugin discards output that arrives before its terminal is set up, so
//! what is not acknowledged has to be sent again even over TCP.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures::StreamExt as _;
use quorate_proto::monitoring::TerminalSize;
use quorate_proto::monitoring::session_frame::Body;
use quorate_resources::without_nulls;
use quorate_services::ecs::execute::Grant;
use serde::Deserialize;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep_until};
use tokio_tungstenite::tungstenite::Message;

use super::{STALL_LIMIT, Size, Socket, linger, send};
use crate::monitoring::{Monitor, Session};
use crate::{clock, entropy};

/// The size of a frame's header, without the field for the payload's length.
const HEADER_BYTES: usize = 116;
const TYPE_BYTES: usize = 32;
const INPUT: &str = "input_stream_data";
const OUTPUT: &str = "output_stream_data";
const ACKNOWLEDGE: &str = "acknowledge";
/// Types of payload.
const DATA: u32 = 1;
const SIZE: u32 = 3;
const HANDSHAKE_REQUEST: u32 = 5;
const HANDSHAKE_RESPONSE: u32 = 6;
const HANDSHAKE_COMPLETE: u32 = 7;
const FLAG: u32 = 10;
/// The plugin enables features by the version of Amazon's agent.
const AGENT_VERSION: &str = "3.1.1732.0";
/// Messages that may be unacknowledged.
const WINDOW: usize = 32;
const RESEND_AFTER: Duration = Duration::from_millis(300);
/// The command starts when the client has said its terminal's size, or after this long.
const SIZE_WAIT: Duration = Duration::from_secs(2);
const SIZE_DEFAULT: Size = Size { cols: 80, rows: 24 };
/// The idle timeout of a session, as in ECS.
const IDLE_LIMIT: Duration = Duration::from_secs(20 * 60);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Acknowledgement<'a> {
    #[serde(rename = "AcknowledgedMessageType")]
    kind: &'a str,
    #[serde(rename = "AcknowledgedMessageId")]
    id: String,
    acknowledged_message_sequence_number: u64,
    is_sequential_message: bool,
}

#[derive(Deserialize)]
struct Acknowledged {
    #[serde(rename = "AcknowledgedMessageSequenceNumber")]
    seq: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Closed<'a> {
    message_type: &'static str,
    schema_version: u8,
    session_id: &'a str,
    output: String,
}

#[derive(Debug, PartialEq, Eq)]
struct Frame {
    kind: String,
    seq: u64,
    /// A UUID with its halves swapped.
    id: u128,
    payload_type: u32,
    payload: Bytes,
}

impl Frame {
    fn new(kind: &str, seq: u64, payload_type: u32, payload: Bytes) -> Self {
        Self {
            kind: kind.to_owned(),
            seq,
            id: entropy::number(),
            payload_type,
            payload,
        }
    }

    fn encode(&self) -> Message {
        let mut bytes = Vec::with_capacity(HEADER_BYTES + 4 + self.payload.len());
        bytes.put_u32(HEADER_BYTES as u32);
        bytes.put_slice(format!("{:TYPE_BYTES$}", self.kind).as_bytes());
        // The schema version, the time, the sequence number, and unused flags.
        bytes.put_u32(1);
        [clock::wall().0, self.seq, 0]
            .into_iter()
            .for_each(|number| bytes.put_u64(number));
        bytes.put_u128(self.id);
        bytes.put_slice(&Sha256::digest(&self.payload));
        bytes.put_u32(self.payload_type);
        bytes.put_u32(self.payload.len() as u32);
        bytes.put_slice(&self.payload);
        Message::Binary(bytes.into())
    }

    fn decode(bytes: &Bytes) -> Option<Self> {
        let mut header = bytes
            .get(..HEADER_BYTES + 4)
            .filter(|header| (&header[..]).get_u32() as usize == HEADER_BYTES)?;
        let kind = str::from_utf8(&header[4..4 + TYPE_BYTES])
            .ok()?
            .trim_matches([' ', '\0'])
            .to_owned();
        header.advance(4 + TYPE_BYTES + 4 + 8);
        let (seq, _flags, id) = (header.get_u64(), header.get_u64(), header.get_u128());
        header.advance(32);
        Some(Self {
            kind,
            seq,
            id,
            payload_type: header.get_u32(),
            payload: bytes.slice(HEADER_BYTES + 4..),
        })
    }

    fn acknowledgement(&self) -> Self {
        let content = without_nulls(&Acknowledgement {
            kind: &self.kind,
            id: uuid::Uuid::from_u128(self.id.rotate_left(64)).to_string(),
            acknowledged_message_sequence_number: self.seq,
            is_sequential_message: true,
        });
        Self::new(ACKNOWLEDGE, 0, 0, content.to_string().into())
    }
}

/// One client's data channel. Its methods return `None` when the client has disconnected, has stalled or breaks the protocol.
struct Channel {
    socket: Socket,
    next_out: u64,
    next_in: u64,
    unacknowledged: BTreeMap<u64, Message>,
    /// Since when the channel has waited for the next acknowledgement.
    waiting_since: Instant,
    resent_at: Instant,
}

/// What woke the channel.
enum Event {
    Received(Option<Message>),
    ResendDue,
}

impl Channel {
    async fn send(&mut self, payload_type: u32, payload: Bytes) -> Option<()> {
        let message = Frame::new(OUTPUT, self.next_out, payload_type, payload).encode();
        if self.unacknowledged.is_empty() {
            (self.waiting_since, self.resent_at) = (Instant::now(), Instant::now());
        }
        self.unacknowledged.insert(self.next_out, message.clone());
        self.next_out += 1;
        send(&mut self.socket, message).await
    }

    /// Waits for a message, or until a resend is due. Cancel-safe.
    async fn event(&mut self) -> Event {
        tokio::select! {
            received = self.socket.next() => Event::Received(received.and_then(Result::ok)),
            () = sleep_until(self.resent_at + RESEND_AFTER), if !self.unacknowledged.is_empty() => Event::ResendDue,
        }
    }

    /// Handles one event. The next input frame is offered to `accept`. A frame that it declines is not acknowledged, so the client repeats it.
    async fn handle(&mut self, event: Event, accept: impl FnOnce(&Frame) -> bool) -> Option<()> {
        let frame = match event {
            Event::ResendDue => {
                self.resent_at = Instant::now();
                let oldest = self
                    .unacknowledged
                    .values()
                    .next()
                    .filter(|_| self.waiting_since.elapsed() < STALL_LIMIT)?
                    .clone();
                return send(&mut self.socket, oldest).await;
            }
            Event::Received(Some(Message::Binary(bytes))) => Frame::decode(&bytes)?,
            Event::Received(other) => return other.map(drop),
        };
        if frame.kind == ACKNOWLEDGE {
            let Acknowledged { seq } = serde_json::from_slice(&frame.payload).ok()?;
            if self.unacknowledged.remove(&seq).is_some() {
                (self.waiting_since, self.resent_at) = (Instant::now(), Instant::now());
            }
        } else if frame.kind == INPUT {
            self.next_in += u64::from(frame.seq == self.next_in && accept(&frame));
            if frame.seq < self.next_in {
                send(&mut self.socket, frame.acknowledgement().encode()).await?;
            }
        }
        Some(())
    }

    /// Handles events until `is_final` accepts an input frame, or until `deadline`. Returns whether the final frame arrived.
    async fn receive_until(
        &mut self,
        deadline: Instant,
        mut is_final: impl FnMut(&Frame) -> bool,
    ) -> Option<bool> {
        let mut is_done = false;
        while !is_done {
            let Ok(event) = tokio::time::timeout_at(deadline, self.event()).await else {
                break;
            };
            self.handle(event, |frame| {
                is_done = is_final(frame);
                true
            })
            .await?;
        }
        Some(is_done)
    }

    /// Returns the terminal's size, and what was typed before it was known.
    async fn handshake(&mut self) -> Option<(TerminalSize, Vec<u8>)> {
        let action = json!({"ActionType": "SessionType", "ActionParameters": {"SessionType": "InteractiveCommands", "Properties": null}});
        self.send(
            HANDSHAKE_REQUEST,
            json!({"AgentVersion": AGENT_VERSION, "RequestedClientActions": [action]})
                .to_string()
                .into(),
        )
        .await?;
        self.receive_until(Instant::now() + STALL_LIMIT, |frame| {
            frame.payload_type == HANDSHAKE_RESPONSE
        })
        .await?
        .then_some(())?;
        self.send(
            HANDSHAKE_COMPLETE,
            json!({"HandshakeTimeToComplete": 0, "CustomerMessage": ""})
                .to_string()
                .into(),
        )
        .await?;
        let (mut size, mut typed) = (SIZE_DEFAULT, Vec::new());
        let note = |frame: &Frame| {
            match frame.payload_type {
                DATA => typed.extend_from_slice(&frame.payload),
                SIZE => size = serde_json::from_slice(&frame.payload).unwrap_or(size),
                _ => {}
            }
            frame.payload_type == SIZE || typed.len() >= super::MESSAGE_BYTES_MAX
        };
        self.receive_until(Instant::now() + SIZE_WAIT, note).await?;
        Some((size.into(), typed))
    }

    /// Returns the closing message for the client; empty if the command has exited.
    async fn relay(&mut self, Session { input, mut output }: Session) -> Option<String> {
        let (mut active_at, mut end) = (Instant::now(), None);
        while end.is_none() || !self.unacknowledged.is_empty() {
            let has_room = end.is_none() && self.unacknowledged.len() < WINDOW;
            tokio::select! {
                           event = self.event() => self.handle(event, |frame| {
                               active_at = Instant::now();
                               match frame.payload_type {
                                   DATA => input.try_send(Body::Stdin(frame.payload.clone())),
                                   SIZE => serde_json::from_slice::<Size>(&frame.payload).ok().is_none_or(|size| input.try_send(Body::Resize(size.into()))),
                                   // In a shell session, the only flag is the request to terminate.
                                   FLAG => {
            end = Some(String::new());
            true }
                                   _ => true,
                               }
                           }).await?,
                           body = output.next(), if has_room => match body {
                               Body::Stdout(bytes) | Body::Stderr(bytes) => {
                                   active_at = Instant::now();
                                   self.send(DATA, bytes).await?;
                               }
                               Body::Error(why) => end = Some(why),
                               _ => end = Some(String::new()),
                           },
                           () = sleep_until(active_at + IDLE_LIMIT) => return Some("the session was idle for 20 minutes".to_owned()),
                       }
        }
        end
    }

    async fn run(&mut self, monitor: &Arc<Monitor>, grant: &Grant) -> Option<String> {
        let (size, typed) = self.handshake().await?;
        match monitor.open_session(grant, Some(size)).await {
            Ok(session) => {
                session.input.send(Body::Stdin(typed.into())).await;
                self.relay(session).await
            }
            Err(why) => Some(why),
        }
    }
}

pub(super) async fn serve(socket: Socket, monitor: &Arc<Monitor>, allowed: Result<Grant, &str>) {
    let mut channel = Channel {
        socket,
        next_out: 0,
        next_in: 0,
        unacknowledged: BTreeMap::new(),
        waiting_since: Instant::now(),
        resent_at: Instant::now(),
    };
    let (id, end) = match &allowed {
        Ok(grant) => (grant.session_id.as_str(), channel.run(monitor, grant).await),
        Err(why) => ("", Some((*why).to_owned())),
    };
    let Some(end) = end else { return };
    let closed = without_nulls(&Closed {
        message_type: "channel_closed",
        schema_version: 1,
        session_id: id,
        output: end,
    });
    if send(
        &mut channel.socket,
        Frame::new("channel_closed", 0, 0, closed.to_string().into()).encode(),
    )
    .await
    .is_some()
    {
        linger(channel.socket).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_survives_encoding_and_a_short_one_is_refused() {
        let frame = Frame::new(INPUT, 7, DATA, Bytes::from_static(b"ls"));
        let bytes = frame.encode().into_data();
        assert_eq!(Frame::decode(&bytes), Some(frame));
        assert!(
            (0..HEADER_BYTES + 4).all(|length| Frame::decode(&bytes.slice(..length)).is_none())
        );
    }
}
