//! Decides which agent owns a container instance when a cloned disk has given several agents the same identity. The logic is pure.
//!
//! An agent registers with a claim, which changes when its machine boots or gets another address. A new claim therefore comes
//! from either the same machine or a clone. The new claim waits as a rival while the nodes challenge the established agent. If
//! that agent responds, the rival is permanently rejected as a duplicate. Otherwise the rival gets the instance.

use serde::{Deserialize, Serialize};

use crate::time::Millis;

/// The most rivals that one instance records.
const RIVALS_MAX: usize = 16;
/// At most this much of the time between two attempts counts as waiting. In a longer gap, there may have been no leader to take an answer.
const ATTEMPT_MS_MAX: u64 = 1_500;
/// A duplicate retries every ten seconds. After this much silence, it has been switched off or has joined as a new machine.
const DUPLICATE_SHOWN_MS: u64 = 35_000;

/// Where an agent runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentLocation {
    /// Identifies one boot of one machine.
    pub boot: String,
    /// Identifies the agent's data directory within that boot.
    pub directory: String,
    /// The machine's address.
    pub address: String,
}

/// What an agent says about itself when it registers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    /// The agent draws a new id whenever its location changes.
    pub id: String,
    /// Where the agent runs.
    pub location: AgentLocation,
    /// The last claims that were made from the agent's disk.
    pub earlier_ids: Vec<String>,
    /// The cluster's time that the agent stored last. Zero if the agent has stored none.
    pub disk_time: Millis,
    /// The agent has been refused as a duplicate before.
    pub is_duplicate: bool,
}

/// Another agent that has the instance's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rival {
    /// The id of its claim.
    pub id: String,
    /// Where it runs.
    pub location: AgentLocation,
    /// The status of the rival's claim.
    pub status: RivalStatus,
    /// When it last tried to register.
    pub seen_at: Millis,
}

/// The status of a rival's claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RivalStatus {
    /// It has waited this many milliseconds for an answer of the established agent.
    Waiting(u64),
    /// It will be refused. The claim may also be a delayed registration of an agent that has ended.
    Defeated,
    /// It has called again after its refusal, so it is a live duplicate.
    Duplicate,
}

/// The claim that has an instance, and its rivals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The id of the established claim.
    pub id: String,
    /// Where the established agent runs.
    pub location: AgentLocation,
    /// When the claim got the instance.
    pub since: Millis,
    /// The claim's [`Claim::disk_time`] at that moment. If the machine made a backup between the two times, its disk was rolled back.
    pub disk_time: Millis,
    /// The previous owner's address, from the last time that both the boot and the address changed. The new owner may be a clone,
    /// so the machine at this address may claim the instance again.
    pub displaced_address: Option<String>,
    /// The rivals, ordered by their last attempt, oldest first.
    pub rivals: Vec<Rival>,
}

/// Why a claim does not get its instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimRefusal {
    /// The established agent may still answer.
    Contested,
    /// The established agent keeps the instance.
    Duplicate {
        /// Both agents run on one machine, with two data directories.
        shares_machine: bool,
    },
}

impl Ownership {
    pub(crate) fn new(claim: &Claim, now: Millis) -> Self {
        Self {
            id: claim.id.clone(),
            location: claim.location.clone(),
            since: now,
            disk_time: claim.disk_time,
            rivals: Vec::new(),
            displaced_address: None,
        }
    }

    /// Gives the instance to `claim`, or records the claim as a rival. `is_connected` is about the established agent.
    pub(crate) fn admit(
        &mut self,
        claim: &Claim,
        is_connected: bool,
        now: Millis,
    ) -> Result<(), ClaimRefusal> {
        if claim.location == self.location && !claim.is_duplicate {
            self.id.clone_from(&claim.id);
            // The established agent gets the whole time to answer in its new session.
            for rival in &mut self.rivals {
                if let RivalStatus::Waiting(ms) = &mut rival.status {
                    *ms = 0;
                }
            }
            return Ok(());
        }
        let status = self.next_status(claim, now);
        self.rivals.retain(|it| it.id != claim.id);
        let refusal = match status {
            RivalStatus::Waiting(ms) if ms >= self.wait_ms(claim, is_connected) => {
                *self = Self {
                    rivals: std::mem::take(&mut self.rivals),
                    displaced_address: if self.is_usual(claim) {
                        self.displaced_address.take()
                    } else {
                        Some(self.location.address.clone())
                    },
                    ..Self::new(claim, now)
                };
                // A waiting rival starts again, against the new claim.
                self.rivals
                    .retain(|it| !matches!(it.status, RivalStatus::Waiting(_)));
                return Ok(());
            }
            RivalStatus::Waiting(_) => ClaimRefusal::Contested,
            RivalStatus::Defeated | RivalStatus::Duplicate => ClaimRefusal::Duplicate {
                shares_machine: claim.location.boot == self.location.boot
                    && claim.location.directory != self.location.directory,
            },
        };
        self.rivals.push(Rival {
            id: claim.id.clone(),
            location: claim.location.clone(),
            status,
            seen_at: now,
        });
        self.rivals
            .drain(..self.rivals.len().saturating_sub(RIVALS_MAX));
        Err(refusal)
    }

    fn next_status(&self, claim: &Claim, now: Millis) -> RivalStatus {
        // An outdated disk at the same address is a rollback of the machine. At another address, it is a clone.
        let is_outdated = !claim.earlier_ids.contains(&self.id) && claim.disk_time < self.since;
        let address = &claim.location.address;
        let is_elsewhere =
            *address != self.location.address && Some(address) != self.displaced_address.as_ref();
        let known = self.rivals.iter().find(|it| it.id == claim.id);
        match known.map(|it| (it.status, now.since_ms(it.seen_at))) {
            _ if claim.is_duplicate => RivalStatus::Duplicate,
            _ if is_outdated && is_elsewhere => RivalStatus::Defeated,
            None => RivalStatus::Waiting(0),
            Some((RivalStatus::Waiting(ms), gap_ms)) => {
                RivalStatus::Waiting(ms + gap_ms.min(ATTEMPT_MS_MAX))
            }
            Some((decided, _)) => decided,
        }
    }

    /// A reboot at the same address, or a new address in the same boot, is usual. A claim in which both are new waits longer.
    fn is_usual(&self, claim: &Claim) -> bool {
        claim.location.address == self.location.address || claim.location.boot == self.location.boot
    }

    fn wait_ms(&self, claim: &Claim, is_connected: bool) -> u64 {
        match (self.is_usual(claim), is_connected) {
            (true, false) => 0,
            (true, true) => 3_000,
            (false, false) => 6_000,
            (false, true) => 20_000,
        }
    }

    /// The established agent has answered these challenges.
    pub(crate) fn defeat(&mut self, ids: &[String]) {
        for rival in &mut self.rivals {
            if ids.contains(&rival.id) && matches!(rival.status, RivalStatus::Waiting(_)) {
                rival.status = RivalStatus::Defeated;
            }
        }
    }

    /// The ids of the rivals that wait for an answer of the established agent.
    pub fn challenges(&self) -> impl Iterator<Item = &String> {
        self.rivals
            .iter()
            .filter(|it| matches!(it.status, RivalStatus::Waiting(_)))
            .map(|it| &it.id)
    }

    /// The duplicates that are running now.
    pub fn duplicates(&self, now: Millis) -> impl Iterator<Item = &Rival> {
        self.rivals.iter().filter(move |it| {
            it.status == RivalStatus::Duplicate && now.since_ms(it.seen_at) < DUPLICATE_SHOWN_MS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUPLICATE: Result<(), ClaimRefusal> = Err(ClaimRefusal::Duplicate {
        shares_machine: false,
    });

    fn claim(boot: &str, address: &str, earlier: &str) -> Claim {
        Claim {
            id: format!("{boot}@{address}"),
            location: AgentLocation {
                boot: boot.into(),
                directory: "1".into(),
                address: address.into(),
            },
            earlier_ids: vec![earlier.into()],
            ..Claim::default()
        }
    }

    fn established() -> Ownership {
        Ownership::new(&claim("first", "a", ""), Millis(1))
    }

    /// The number of attempts that are contested, and the answer after them.
    fn attempts(
        claim: &Claim,
        is_connected: bool,
        every_ms: u64,
    ) -> (u64, Result<(), ClaimRefusal>) {
        let mut ownership = established();
        let mut answers = (0..).map(|n| {
            (
                n,
                ownership.admit(claim, is_connected, Millis(2 + n * every_ms)),
            )
        });
        answers
            .find(|(_, it)| *it != Err(ClaimRefusal::Contested))
            .unwrap()
    }

    #[test]
    fn a_claim_that_nobody_answers_gets_the_instance() {
        for (what, claim, seconds) in [
            ("restart", claim("first", "a", ""), [0, 0]),
            ("reboot", claim("second", "a", "first@a"), [0, 3]),
            ("rollback", claim("second", "a", "older"), [0, 3]),
            ("new lease", claim("first", "b", "first@a"), [0, 3]),
            ("reboot elsewhere", claim("second", "b", "first@a"), [6, 20]),
        ] {
            assert_eq!(
                [false, true].map(|it| attempts(&claim, it, 1000)),
                seconds.map(|it| (it, Ok(()))),
                "{what}"
            );
        }
    }

    #[test]
    fn an_outage_of_the_leader_does_not_count_as_waiting() {
        assert_eq!(
            attempts(&claim("second", "b", "first@a"), false, 60_000),
            (4, Ok(()))
        );
    }

    #[test]
    fn an_outdated_disk_at_another_address_is_refused_unless_the_state_is_older() {
        let mut clone = claim("second", "b", "older");
        assert_eq!(attempts(&clone, false, 1000), (0, DUPLICATE));
        clone.disk_time = Millis(2);
        assert_eq!(attempts(&clone, false, 1000), (6, Ok(())));
    }

    #[test]
    fn a_displaced_original_gets_its_instance_back_from_a_clone_that_is_off() {
        let mut ownership = established();
        let mut times = (1..20).map(|it| Millis(it * 1000));
        for claim in [claim("clone", "b", "first@a"), claim("first", "a", "")] {
            assert!(
                times.any(|now| ownership.admit(&claim, false, now).is_ok()),
                "{claim:?}"
            );
        }
    }

    #[test]
    fn a_defeated_clone_stays_out_while_the_original_reboots() {
        let mut ownership = established();
        let mut clone = claim("second", "a", "first@a");
        assert_eq!(
            ownership.admit(&clone, true, Millis(2)),
            Err(ClaimRefusal::Contested)
        );
        ownership.defeat(&Vec::from_iter(ownership.challenges().cloned()));
        assert_eq!(ownership.admit(&clone, false, Millis(3)), DUPLICATE);
        assert_eq!(ownership.duplicates(Millis(3)).count(), 0);
        assert_eq!(
            ownership.admit(&claim("third", "a", "first@a"), false, Millis(4)),
            Ok(())
        );
        clone.is_duplicate = true;
        assert_eq!(ownership.admit(&clone, false, Millis(5)), DUPLICATE);
        assert_eq!(
            [5, 60_000].map(|at| ownership.duplicates(Millis(at)).count()),
            [1, 0]
        );
    }
}
