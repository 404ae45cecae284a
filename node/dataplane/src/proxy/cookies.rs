//! Sticky sessions: the cookies that keep a client with the same target group and target. This module does no I/O.
//!
//! One cookie serves all groups of a host. Its value is a list of `GROUP-TARGET-TIME` in hexadecimal, newest first. The proxy compares the time
//! with the group's current duration, so the cookie itself always lasts a week, as on AWS.

use std::sync::Arc;

use http::HeaderMap;
use http::header::{COOKIE, SET_COOKIE};
use jiff::{SignedDuration, Timestamp};

use super::frontend::Forward;
use super::group::{Affinity, Group, Stickiness};

const OF_GROUP: &str = "AWSALBTG";
const OF_TARGET: &str = "AWSALB";
const OF_APPLICATION: &str = "AWSALBAPP-0";
/// The suffix of a second cookie, which browsers also send on cross-site requests.
const CORS: &str = "CORS";
const CROSS_SITE: &str = "; SameSite=None; Secure";
const LIFETIME: SignedDuration = SignedDuration::from_hours(7 * 24);
/// Keeps a cookie below 1 KiB.
const ENTRIES_MAX: usize = 20;

#[derive(Clone, Copy)]
struct Entry {
    group: u64,
    target: u64,
    at_ms: u64,
}

/// One of the proxy's cookies, parsed from a request.
struct Cookie {
    entries: Vec<Entry>,
    now: Timestamp,
}

fn pairs(headers: &HeaderMap) -> impl Iterator<Item = (&[u8], &[u8])> {
    let all = headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(split)
}

fn split(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = pair.iter().position(|byte| *byte == b'=')?;
    Some((pair[..at].trim_ascii(), pair[at + 1..].trim_ascii()))
}

/// Whether a cookie's name matches `wanted`, where `*` matches any cookie of the application.
fn is_named(name: &[u8], wanted: &str) -> bool {
    name == wanted.as_bytes() || wanted == "*" && !name.starts_with(OF_TARGET.as_bytes())
}

impl Cookie {
    fn read(headers: &HeaderMap, name: &str, now: Timestamp) -> Self {
        let find = |suffix: &str| {
            pairs(headers)
                .find(|(own, _)| own.strip_prefix(name.as_bytes()) == Some(suffix.as_bytes()))
        };
        let value = find(CORS)
            .or_else(|| find(""))
            .and_then(|(_, value)| str::from_utf8(value).ok())
            .unwrap_or_default();
        let number = |text| u64::from_str_radix(text, 16).ok();
        let entries = value.split('.').take(ENTRIES_MAX).filter_map(|entry| {
            let mut parts = entry.split('-').map_while(number);
            Some(Entry {
                group: parts.next()?,
                target: parts.next()?,
                at_ms: parts.next()?,
            })
        });
        Self {
            entries: entries.collect(),

            now,
        }
    }

    fn now_ms(&self) -> u64 {
        self.now.as_millisecond().unsigned_abs()
    }

    fn current(&self, seconds: u32) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(move |one| self.now_ms().saturating_sub(one.at_ms) < u64::from(seconds) * 1000)
    }

    /// Sets the cookie with a new entry for the group. Each of `forms` is a name suffix and extra cookie attributes.
    fn write(
        &self,
        headers: &mut HeaderMap,
        name: &str,
        (group, target): (u64, u64),
        forms: &[(&str, &str)],
    ) {
        let newest = Entry {
            group,
            target,
            at_ms: self.now_ms(),
        };
        let all = [&newest]
            .into_iter()
            .chain(self.entries.iter().filter(|one| one.group != group))
            .take(ENTRIES_MAX);
        let value = Vec::from_iter(
            all.map(|one| format!("{:x}-{:x}-{:x}", one.group, one.target, one.at_ms)),
        )
        .join(".");
        let expires = (self.now + LIFETIME).strftime("%a, %d %b %Y %H:%M:%S GMT");
        for (suffix, attributes) in forms {
            if let Ok(line) =
                format!("{name}{suffix}={value}; Expires={expires}; Path=/{attributes}").parse()
            {
                headers.append(SET_COOKIE, line);
            }
        }
    }
}

const BOTH_FORMS: &[(&str, &str)] = &[("", ""), (CORS, CROSS_SITE)];

/// The stickiness of a forward action.
pub(super) struct GroupCookie(Cookie);

impl GroupCookie {
    /// The group for a request, and the cookie to set. A group of weight 0 keeps its clients until their time is over or its targets are gone.
    pub(super) fn choose<'a>(
        action: &'a Forward,
        request: &HeaderMap,
        now: Timestamp,
    ) -> Option<(&'a Arc<Group>, Option<Self>)> {
        let Some(seconds) = action.stickiness_s else {
            return Some((action.choose()?, None));
        };
        let cookie = Cookie::read(request, OF_GROUP, now);
        let find = |token| action.groups.iter().find(|(group, _)| group.token == token);
        let kept = cookie.current(seconds).map(|one| one.group).find_map(find);
        Some(match kept {
            Some((group, 0)) if group.has_healthy() => (group, None),
            Some((group, 1..)) => (group, Some(Self(cookie))),
            _ => (action.choose()?, Some(Self(cookie))),
        })
    }

    pub(super) fn write(&self, response: &mut HeaderMap, group: u64) {
        self.0.write(response, OF_GROUP, (group, 0), BOTH_FORMS);
    }
}

/// The stickiness of a target group.
pub(super) struct TargetCookie<'a> {
    cookie: Cookie,
    group: u64,
    of_application: Option<&'a str>,
    target: Option<u64>,
}

impl<'a> TargetCookie<'a> {
    pub(super) fn read(
        stickiness: &'a Stickiness,
        group: u64,
        request: &HeaderMap,
        now: Timestamp,
    ) -> Option<Self> {
        let Stickiness::Cookie(seconds, of_application) = stickiness else {
            return None;
        };
        let of_application = of_application.as_deref();
        let cookie = Cookie::read(
            request,
            of_application.map_or(OF_TARGET, |_| OF_APPLICATION),
            now,
        );
        let target = cookie
            .current(*seconds)
            .find(|one| one.group == group)
            .map(|one| one.target);
        let has_session = of_application
            .is_none_or(|wanted| pairs(request).any(|(name, _)| is_named(name, wanted)));
        let target = target.filter(|_| has_session);
        Some(Self {
            cookie,
            group,
            of_application,
            target,
        })
    }

    pub(super) fn affinity(&self) -> Affinity {
        self.target.map_or(Affinity::None, Affinity::Token)
    }

    /// Sets the cookie to the target that responded. Every response of a session renews the cookie.
    pub(super) fn write(&self, response: &mut HeaderMap, target: u64, is_tls: bool) {
        let Some(wanted) = self.of_application else {
            return self
                .cookie
                .write(response, OF_TARGET, (self.group, target), BOTH_FORMS);
        };
        let mut set = response
            .get_all(SET_COOKIE)
            .iter()
            .filter_map(|line| split(line.as_bytes()));
        if self.target.is_some() || set.any(|(name, _)| is_named(name, wanted)) {
            // A browser drops a Secure cookie that comes without TLS.
            self.cookie.write(
                response,
                OF_APPLICATION,
                (self.group, target),
                &[("", if is_tls { CROSS_SITE } else { "" })],
            );
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use super::*;

    struct Browser(BTreeMap<String, String>, Stickiness);

    impl Browser {
        /// Returns the target that the request asked for. `target` answers, and sets the cookie `sets`.
        fn visit(
            &mut self,
            second: i64,
            (group, target): (u64, u64),
            sets: Option<&str>,
        ) -> Option<u64> {
            let request = self
                .0
                .iter()
                .map(|(name, value)| (COOKIE, format!("{name}={value}").parse().unwrap()))
                .collect();
            let cookie = TargetCookie::read(
                &self.1,
                group,
                &request,
                Timestamp::from_second(second).unwrap(),
            )
            .unwrap();
            let mut response =
                HeaderMap::from_iter(sets.map(|line| (SET_COOKIE, line.parse().unwrap())));
            cookie.write(&mut response, target, true);
            for line in response.values() {
                let mut parts = line.to_str().unwrap().split(['=', ';']).map(str::to_owned);
                self.0.extend(parts.next().zip(parts.next()));
            }
            cookie.target
        }
    }

    #[test]
    fn each_group_keeps_its_target_until_the_client_has_been_away_for_the_duration() {
        let mut browser = Browser(BTreeMap::new(), Stickiness::Cookie(10, None));
        let visits = [
            (0, (1, 7)),
            (1, (2, 8)),
            (9, (1, 7)),
            (18, (1, 7)),
            (18, (2, 9)),
        ];
        assert_eq!(
            visits.map(|(at, to)| browser.visit(at, to, None)),
            [None, None, Some(7), Some(7), None]
        );
        browser.0.insert("AWSALB".into(), "garbage".into());
        assert_eq!(browser.visit(19, (2, 9), None), Some(9), "AWSALBCORS wins");
    }

    #[test]
    fn an_application_cookie_starts_and_ends_a_session_that_outlives_a_failover() {
        let mut browser = Browser(BTreeMap::new(), Stickiness::Cookie(10, Some("id".into())));
        let visits = [
            (0, 7, Some("other=1")),
            (1, 7, Some("id=1")),
            (9, 8, None),
            (18, 8, None),
        ];
        assert_eq!(
            visits.map(|(at, target, sets)| browser.visit(at, (1, target), sets)),
            [None, None, Some(7), Some(8)]
        );
        browser.0.remove("id");
        assert_eq!(browser.visit(19, (1, 8), None), None);
    }
}
