//! Evaluates a trust policy for a stranger: a user of an identity provider whom the policy does not name.
//!
//! Each claim that identifies a user is either absent or has unrelated values, and every combination is tried. Nothing is known
//! about the other condition keys. An unknown result counts in the stranger's favour, so an open policy never passes as closed.

use super::condition::Condition;
use super::{FEDERATED, Keys, Policy, Statement};

/// The most identifying keys that are used, because each key doubles the work.
const KEYS_MAX: usize = 10;

/// A condition key that can tell a stranger from the intended users.
pub struct IdentifyingKey {
    /// The key's name, such as `sso.example.com:groups`.
    pub name: String,
    /// Whether every token has the claim.
    pub is_required: bool,
    /// Whether a pattern is too specific for a stranger's value. The pattern has `*` for each wildcard and variable.
    pub is_specific: fn(&str) -> bool,
}

impl Policy {
    /// A statement that can allow `action` to a stranger from the `Federated` principal `provider`, despite every Deny.
    #[must_use]
    pub fn admits_stranger(
        &self,
        provider: &str,
        action: &str,
        keys: &[IdentifyingKey],
    ) -> Option<&Statement> {
        let principal = format!("{FEDERATED}{provider}");
        let keys = &keys[..keys.len().min(KEYS_MAX)];
        let relevant = self.statements.iter().filter(|one| {
            let is_named = |name: &String| *name == principal || name == "*" && !one.allows;
            one.has_action(action) && one.principals.iter().any(is_named)
        });
        let (allows, denials): (Vec<_>, Vec<_>) = relevant.partition(|one| one.allows);
        (0..1_usize << keys.len()).find_map(|present_bits| {
            let holds = |condition: &Condition| {
                let at = keys
                    .iter()
                    .position(|key| key.name.eq_ignore_ascii_case(condition.key()))?;
                if keys[at].is_required || present_bits & (1 << at) != 0 {
                    condition.holds_for_unrelated(keys[at].is_specific)
                } else {
                    Some(condition.holds(&Keys::default()))
                }
            };
            let is_denied = denials
                .iter()
                .any(|one| one.conditions.iter().all(|it| holds(it) == Some(true)));
            allows
                .iter()
                .copied()
                .find(|one| !is_denied && one.conditions.iter().all(|it| holds(it) != Some(false)))
        })
    }
}
