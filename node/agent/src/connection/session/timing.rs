//! The timing of one session: the heartbeat interval, the measured round-trip time, and the timeouts derived from them.

use std::time::Duration;

use quorate_proto::agent as wire;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::{HEARTBEAT, SILENCE, millis_or};

/// The cap on the measured round-trip time. A longer delay is an outage, and must not extend the timeouts.
pub(super) const ROUND_TRIP_MAX: Duration = Duration::from_secs(6);
/// The length of a measurement window. The longest round trip of the current and the previous window is used.
const WINDOW: Duration = Duration::from_secs(30);
/// How late the answer to a heartbeat may be on a LAN before the agent looks for another node.
const LATE: Duration = Duration::from_millis(400);
/// The heartbeat interval while faults are ordered, so that a node learns promptly of their start and end.
const FAULT_HEARTBEAT: Duration = Duration::from_millis(250);

pub(super) struct SessionTiming {
    pub(super) began: Instant,
    pub(super) beat: Interval,
    /// How long the node may be silent before the agent leaves it. The node sets this value.
    pub(super) silence: Duration,
    pub(super) received_at: Instant,
    /// The longest round trips of the previous and of the present window.
    longest: [Duration; 2],
    window_ends_at: Instant,
    has_faults: bool,
}

impl SessionTiming {
    /// Starts the timers. The estimate `round_trip` is used until the first heartbeat response.
    pub(super) fn new(welcome: &wire::Welcome, round_trip: Duration) -> Self {
        let now = Instant::now();
        Self {
            began: now,
            beat: ticks(millis_or(welcome.heartbeat_ms, HEARTBEAT)),
            silence: millis_or(welcome.silence_ms, SILENCE),
            received_at: now,
            longest: [round_trip, Duration::ZERO],
            window_ends_at: now,
            has_faults: false,
        }
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.longest[0].max(self.longest[1])
    }

    /// How long a response is overdue. Heartbeats report this, so that the node learns at once that the link has become slow.
    pub(super) fn overdue(&self) -> Duration {
        self.received_at
            .elapsed()
            .saturating_sub(self.beat.period())
    }

    /// When the agent begins to look for another node.
    pub(super) fn quiet_at(&self) -> Instant {
        let period = if self.has_faults {
            HEARTBEAT
        } else {
            self.beat.period()
        };
        self.received_at + period + LATE.max(self.round_trip())
    }

    /// When the agent also leaves a node that still accepts connections, if a round trip takes no time.
    pub(super) fn silent_at(&self) -> Instant {
        let silence = if self.has_faults {
            SILENCE
        } else {
            self.silence
        };
        self.received_at + silence
    }

    /// While faults are ordered, brings the next heartbeat forward, and leaves a silent node before their leases expire.
    pub(super) fn follow_faults(&mut self, has_faults: bool, is_metered: bool) {
        self.has_faults = has_faults;
        if self.has_faults {
            let pause = if is_metered {
                HEARTBEAT
            } else {
                FAULT_HEARTBEAT
            };
            self.beat.reset_after(pause);
        }
    }

    /// Records a heartbeat response, and returns when that heartbeat was sent.
    pub(super) fn record_reply(&mut self, reply: &wire::Heartbeat) -> Instant {
        let now = Instant::now();
        let took = (now - self.began).saturating_sub(Duration::from_millis(reply.sent_ms));
        if now >= self.window_ends_at {
            self.longest = [self.longest[1], Duration::ZERO];
            self.window_ends_at = now + WINDOW;
        }
        self.longest[1] = self.longest[1].max(took.min(ROUND_TRIP_MAX));
        if reply.heartbeat_ms > 0 {
            self.beat = ticks(Duration::from_millis(reply.heartbeat_ms));
            self.silence = millis_or(reply.silence_ms, self.silence);
        }
        if reply.expects_volume_step {
            self.beat.reset_after(crate::volumes::HEARTBEAT);
        }
        now - took
    }
}

pub(super) fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
