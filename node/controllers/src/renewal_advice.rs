//! Follows an ACME CA's advice on when to renew a certificate (RFC 9773). A CA calls for an early renewal before it revokes
//! certificates. The advice is kept in memory, and a new leader asks again.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_core::Millis;

const HOUR_MS: u64 = 3_600_000;
/// The bounds on the time between two questions about one certificate.
const PAUSE_MS: (u64, u64) = (60_000, 24 * HOUR_MS);
/// The pause after a question that the CA did not answer.
const UNANSWERED_PAUSE_MS: u64 = 6 * HOUR_MS;
/// No advice renews a younger certificate, so that a CA which always says "now" causes few orders.
const AGE_MIN_MS: u64 = 6 * HOUR_MS;

/// A CA's answer.
#[derive(Clone, Copy)]
pub struct Advice {
    /// The start and the end of the time in which to renew.
    pub window: [Millis; 2],
    /// When to ask again.
    pub holds_for_ms: u64,
}

#[derive(Default)]
struct Known {
    renew_at: Option<Millis>,
    ask_at: Millis,
}

/// The advice for each certificate, by its PEM text.
#[derive(Default)]
pub(crate) struct Advised(BTreeMap<String, Known>);

impl Advised {
    pub(crate) fn retain(&mut self, is_current: impl Fn(&str) -> bool) {
        self.0.retain(|certificate, _| is_current(certificate));
    }

    pub(crate) fn note(&mut self, certificate: &str, advice: Option<Advice>, now: Millis) {
        let known = self.0.entry(certificate.to_owned()).or_default();
        let Some(Advice {
            window: [start, end],
            holds_for_ms,
        }) = advice.filter(|it| it.window[0] < it.window[1])
        else {
            known.ask_at = now.plus_ms(UNANSWERED_PAUSE_MS);
            return;
        };
        // Clients spread their orders over the window. The hash keeps a certificate's place from one answer to the next.
        let mut hasher = DefaultHasher::new();
        certificate.hash(&mut hasher);
        known.renew_at = Some(start.plus_ms(hasher.finish() % end.since_ms(start)));
        known.ask_at = now.plus_ms(holds_for_ms.clamp(PAUSE_MS.0, PAUSE_MS.1));
    }

    pub(crate) fn should_ask(&self, certificate: &str, now: Millis) -> bool {
        self.0.get(certificate).is_none_or(|it| it.ask_at <= now)
    }

    pub(crate) fn should_renew(&self, certificate: &str, valid_from: Millis, now: Millis) -> bool {
        let renew_at = self.0.get(certificate).and_then(|it| it.renew_at);
        renew_at.is_some_and(|at| at.max(valid_from.plus_ms(AGE_MIN_MS)) <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_within_the_newest_window_unless_it_is_new() {
        let hour = |count: u64| Millis(count * HOUR_MS);
        let advice = |start, end| {
            Some(Advice {
                window: [hour(start), hour(end)],
                holds_for_ms: 2 * HOUR_MS,
            })
        };
        let renews = |advised: &Advised, hours: [u64; 2]| {
            hours.map(|at| advised.should_renew("a", hour(0), hour(at)))
        };
        let mut advised = Advised::default();
        assert!(advised.should_ask("a", hour(0)));
        advised.note("a", advice(100, 110), hour(0));
        assert_eq!(renews(&advised, [99, 110]), [false, true]);
        assert_eq!(
            [1, 2].map(|at| advised.should_ask("a", hour(at))),
            [false, true]
        );
        for useless in [None, advice(2, 1)] {
            advised.note("a", useless, hour(2));
            assert_eq!(renews(&advised, [99, 110]), [false, true]);
        }
        advised.note("a", advice(0, 1), hour(3));
        assert_eq!(renews(&advised, [5, 6]), [false, true]);
    }
}
