//! Decides when a node sends a heartbeat, starts an election or steps down. Pure.

use std::time::Duration;

use quorate_bugs::{Bug, is_seeded};
use rand::RngExt;
use tokio::time::Instant;

use super::{NO_CANDIDATE, Timing};
use crate::types::Vote;

/// This node's vote and role at one moment, as reported by Raft.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) vote: Vote,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Leader {
        /// The send time of the newest message that a majority has acknowledged.
        acknowledged: Option<Instant>,
        /// While entries wait to be committed: a number that changes whenever another node acknowledges entries.
        replicated: Option<u64>,
    },
    /// `last_contact` is when this node last accepted a message from a leader or a candidate.
    Follower { last_contact: Option<Instant> },
    /// A follower that is the only voter, and so need not wait.
    SoleVoter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Heartbeat,
    /// Starts a pre-vote, and an election if that succeeds.
    Campaign,
    StepDown,
}

pub(super) struct Timer<R> {
    timing: Timing,
    rng: R,
    vote: Option<Vote>,
    /// The start of the present wait: for a leader if this node follows, for a majority if it leads.
    since: Instant,
    /// The election timeout that was drawn last.
    timeout: Duration,
    /// The leader's latest `replicated` value, and when that value last changed.
    stalled: Option<(u64, Instant)>,
    /// Whether the last action was to step down.
    is_stepping_down: bool,
}

impl<R: RngExt> Timer<R> {
    pub(super) fn new(timing: Timing, rng: R, now: Instant) -> Self {
        let mut timer = Self {
            timing,
            rng,
            vote: None,
            since: now,
            timeout: Duration::ZERO,
            stalled: None,
            is_stepping_down: false,
        };
        timer.restart(now);
        timer
    }

    /// What to do now, and when to call this again.
    pub(super) fn step(&mut self, seen: Observation, now: Instant) -> (Option<Action>, Instant) {
        // A node that starts without a leader has no lease to wait for, and its pre-vote cannot disturb a leader.
        if self.vote.is_none() && !seen.vote.committed {
            self.timeout = self.timeout - self.timing.lease() + self.timing.heartbeat;
        }
        // Raft answers only once a new vote is on disk, so the time of that fsync is not part of the wait.
        if self
            .vote
            .replace(seen.vote)
            .is_some_and(|old| old != seen.vote)
        {
            self.restart(now);
            // A leader that has stepped down lets the others try first.
            if self.is_stepping_down {
                self.timeout += self.timing.election.end;
            } else if seen.vote.leader_id.voted_for == NO_CANDIDATE {
                // A leader that stepped down has rejected this node's pre-vote with a later term. There is no candidate to wait for.
                self.timeout = Duration::ZERO;
            }
        }
        self.is_stepping_down = false;
        let next = now + self.timing.heartbeat;
        match seen.role {
            Role::Leader {
                acknowledged,
                replicated,
            } => {
                let is_stalled = self.is_stalled(replicated, now);
                let is_cut_off = self.is_cut_off(acknowledged, now);
                self.is_stepping_down =
                    (is_stalled || is_cut_off) && !is_seeded(Bug::NeverStepsDown);
                (
                    Some(if self.is_stepping_down {
                        Action::StepDown
                    } else {
                        Action::Heartbeat
                    }),
                    next,
                )
            }
            Role::SoleVoter => (Some(Action::Campaign), next),
            Role::Follower { last_contact } => {
                self.since = self.since.max(last_contact.unwrap_or(self.since));
                let due = self.since + self.timeout;
                if now < due {
                    return (None, next.min(due));
                }
                self.restart(now);
                (Some(Action::Campaign), next)
            }
        }
    }

    /// Whether the leader has lost its majority. An acknowledgement counts only if part of the lease is left when it arrives.
    /// Otherwise a leader on a slow link would stay leader while accepting no writes.
    fn is_cut_off(&mut self, acknowledged: Option<Instant>, now: Instant) -> bool {
        let usable = self.timing.lease() * 5 / 6;
        if acknowledged.is_some_and(|sent| now < sent + usable) {
            self.since = now;
        }
        now >= self.since + self.timing.step_down_after()
    }

    /// Whether replication has stopped making progress. Heartbeats can succeed while appends fail, as on a link that drops large packets.
    fn is_stalled(&mut self, replicated: Option<u64>, now: Instant) -> bool {
        if self.stalled.map(|(known, _)| known) != replicated {
            self.stalled = replicated.map(|replicated| (replicated, now));
        }
        let limit = 2 * self.timing.step_down_after();
        self.stalled.is_some_and(|(_, since)| now >= since + limit)
    }

    fn restart(&mut self, now: Instant) {
        (self.since, self.stalled) = (now, None);
        let (shortest, longest) = (self.timing.lease(), self.timing.election.end);
        self.timeout = self.rng.random_range(shortest..=longest.max(shortest));
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A timer with the default settings, driven in the same way as by `election::run`.
    struct Driver {
        timer: Timer<SmallRng>,
        now: Instant,
    }

    impl Driver {
        fn new(seed: u64) -> Self {
            let timing = Timing {
                heartbeat: ms(100),
                election: ms(600)..ms(1200),
            };
            let now = Instant::now();
            let mut timer = Timer::new(timing, SmallRng::seed_from_u64(seed), now);
            let (vote, role) = (Vote::new(0, 1), Role::Follower { last_contact: None });
            timer.step(Observation { vote, role }, now);
            Self { timer, now }
        }

        /// The time until `action`, if that comes within a minute.
        fn until(
            &mut self,
            action: Action,
            vote: Vote,
            role: impl Fn(Instant) -> Role,
        ) -> Option<Duration> {
            let began = self.now;
            while self.now < began + ms(60_000) {
                let role = role(self.now);
                let (taken, next) = self.timer.step(Observation { vote, role }, self.now);
                if taken == Some(action) {
                    return Some(self.now - began);
                }
                self.now = next;
            }
            None
        }
    }

    #[test]
    fn a_follower_campaigns_within_the_range_after_its_leader_falls_silent() {
        let vote = Vote::new_committed(1, 2);
        let mut waits = Vec::new();
        for seed in 0..100 {
            let mut driver = Driver::new(seed);
            let led = |now| Role::Follower {
                last_contact: Some(now),
            };
            assert_eq!(driver.until(Action::Campaign, vote, led), None);
            let last_contact = Some(driver.now);
            for _ in 0..2 {
                waits.extend(
                    driver.until(Action::Campaign, vote, |_| Role::Follower { last_contact }),
                );
            }
        }
        waits.sort();
        assert_eq!(waits.len(), 200);
        assert!((ms(600)..ms(650)).contains(&waits[0]), "{waits:?}");
        assert!((ms(1150)..=ms(1200)).contains(&waits[199]), "{waits:?}");
    }

    #[test]
    fn a_node_that_starts_waits_for_the_lease_only_if_it_followed_a_leader() {
        for (vote, range) in [
            (Vote::new(3, 2), ms(100)..=ms(700)),
            (Vote::new_committed(3, 2), ms(600)..=ms(1200)),
        ] {
            for seed in 0..100 {
                let Driver { timer, now } = Driver::new(seed);
                let timer = Timer::new(timer.timing, timer.rng, now);
                let following = |_| Role::Follower { last_contact: None };
                let wait = Driver { timer, now }.until(Action::Campaign, vote, following);
                assert!(
                    wait.is_some_and(|it| range.contains(&it)),
                    "{vote}: {wait:?}"
                );
            }
        }
    }

    #[test]
    fn the_wait_begins_when_a_vote_is_on_disk() {
        let mut driver = Driver::new(1);
        let last_contact = Some(driver.now);
        driver.now += ms(2_000);
        let wait = driver.until(Action::Campaign, Vote::new(1, 2), |_| Role::Follower {
            last_contact,
        });
        assert!(wait >= Some(ms(600)), "{wait:?}");
    }

    #[test]
    fn a_leader_steps_down_unless_a_majority_answers_with_time_to_write() {
        let steps_down = |age: Option<u64>| {
            Driver::new(1).until(Action::StepDown, Vote::new_committed(1, 1), |now| {
                Role::Leader {
                    acknowledged: age.map(|age| now - ms(age)),
                    replicated: None,
                }
            })
        };
        assert_eq!(steps_down(Some(450)), None);
        assert_eq!(steps_down(Some(590)), Some(ms(2_400)));
        assert_eq!(steps_down(None), Some(ms(2_400)));
    }

    #[test]
    fn a_leader_whose_entries_get_nowhere_steps_down_and_campaigns_last() {
        let vote = Vote::new_committed(1, 1);
        let leading = |now, replicated| Role::Leader {
            acknowledged: Some(now),
            replicated: Some(replicated),
        };
        let mut driver = Driver::new(1);
        let began = driver.now;
        let catching_up = |now: Instant| leading(now, (now - began).as_secs());
        assert_eq!(driver.until(Action::StepDown, vote, catching_up), None);
        let stalled = driver.until(Action::StepDown, vote, |now| leading(now, 0));
        assert_eq!(stalled, Some(ms(4_800)));

        let following = |_| Role::Follower { last_contact: None };
        let wait = driver.until(Action::Campaign, Vote::new(2, NO_CANDIDATE), following);
        assert!(wait >= Some(ms(1_800)), "{wait:?}");
    }

    #[test]
    fn a_follower_that_learns_of_a_step_down_campaigns_again_at_once() {
        let following = |_| Role::Follower { last_contact: None };
        let wait = Driver::new(1).until(Action::Campaign, Vote::new(2, NO_CANDIDATE), following);
        assert_eq!(wait, Some(Duration::ZERO));
    }
}
