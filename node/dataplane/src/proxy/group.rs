//! A target group at run time: its settings, its targets, and the load-balancing algorithm that picks a target for each request.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use ipnet::Ipv4Net;
use parking_lot::Mutex;
use quorate_resources::elbv2::{self, ProtocolVersion};
use rand::seq::IteratorRandom as _;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::health::Checks;
use super::pool::Pool;
use super::records::TargetGroup;
use super::telemetry::GroupMetrics;
use crate::security::Party;

/// How long a target is skipped (ejected) after a failed connect, as long as other targets exist.
const EJECTION: Duration = Duration::from_secs(5);
/// The longer ejection after a timeout, because each new attempt delays a request. A passing health check ends either ejection.
const LONG_EJECTION: Duration = Duration::from_secs(60);
/// Service Connect's outlier detection. This many consecutive failures within `OUTLIER_SPAN` eject a target. The ejection lasts
/// that span times the number of ejections since the target's last success.
const OUTLIER_FAILURES: u32 = 5;
const OUTLIER_SPAN: Duration = Duration::from_secs(30);
const OUTLIER_SPANS_MAX: u32 = 10;
/// The deregistration delay of a Service Connect group.
const CONNECT_DRAIN_S: u64 = 30;

/// FNV-1a. Every proxy must derive the same value, also across releases, because cookies hold it.
pub(super) fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum Stickiness {
    #[default]
    None,
    /// A client stays for this many seconds after its last request. With a name, only while it has that cookie of the application.
    Cookie(u32, Option<String>),
    SourceAddress,
}

#[derive(Clone, Default)]
pub(super) struct Settings {
    /// The target group's definition; `None` for Service Connect.
    pub(super) record: Option<TargetGroup>,
    /// The load balancer that forwards to this group. Health checks use its security groups.
    pub(super) balancer: Option<Party>,
    pub(super) is_tls: bool,
    pub(super) is_http2: bool,
    pub(super) sends_proxy_header: bool,
    /// Whether a task sees the client's address as the source of its connections.
    pub(super) keeps_client_address: bool,
    /// Set if requests are forwarded as Traefik forwards them. It has the proxies whose forwarding headers are believed.
    pub(super) trusted_proxies: Option<Vec<Ipv4Net>>,
    /// Replaces the listener's idle timeout. Zero is no limit.
    pub(super) idle_limit: Option<Duration>,
    pub(super) stickiness: Stickiness,
    pub(super) ejects_outliers: bool,
    /// Whether connections that are still open after the deregistration delay are closed.
    pub(super) ends_drains: bool,
    /// The connections to a target that turns unhealthy are reset.
    resets_unhealthy: bool,
    /// The minimum count and percentage of healthy targets. Below either, the group fails open and all targets get traffic.
    healthy_min: (usize, usize),
    is_least_outstanding: bool,
    is_random: bool,
    slow_start: Duration,
}

impl Settings {
    pub(super) fn of(record: &TargetGroup, balancer: Option<Party>) -> Self {
        let attributes = &record.attributes;
        let seconds = |kind: &str| {
            attributes
                .get(&format!("stickiness.{kind}.duration_seconds"))
                .unwrap_or(0)
        };
        let minimum = |unit: &str| {
            attributes
                .get(&format!(
                    "target_group_health.unhealthy_state_routing.minimum_healthy_targets.{unit}"
                ))
                .unwrap_or(0)
        };
        Self {
            balancer,
            ejects_outliers: attributes.text("load_balancing.algorithm.anomaly_mitigation") == "on",
            ends_drains: record.protocol.is_http()
                || attributes.is_on("deregistration_delay.connection_termination.enabled"),
            resets_unhealthy: attributes
                .is_on("target_health_state.unhealthy.connection_termination.enabled"),
            healthy_min: (minimum("count"), minimum("percentage")),
            is_random: attributes.text("load_balancing.algorithm.type") == "weighted_random",
            is_tls: record.protocol.has_tls(),
            is_http2: record
                .protocol_version
                .is_some_and(|version| version != ProtocolVersion::Http1),
            sends_proxy_header: attributes.is_on("proxy_protocol_v2.enabled"),
            keeps_client_address: attributes.is_on(elbv2::CLIENT_ADDRESS_ATTRIBUTE),
            trusted_proxies: attributes.is_on(elbv2::REVERSE_PROXY_ATTRIBUTE).then(|| {
                attributes
                    .text(elbv2::TRUSTED_PROXIES_ATTRIBUTE)
                    .split(',')
                    .filter_map(|it| it.parse().ok())
                    .collect()
            }),
            idle_limit: attributes
                .get(elbv2::IDLE_TIMEOUT_ATTRIBUTE)
                .map(Duration::from_secs),
            stickiness: match attributes.text("stickiness.type") {
                _ if !attributes.is_on("stickiness.enabled") => Stickiness::None,
                "source_ip" => Stickiness::SourceAddress,
                kind => Stickiness::Cookie(
                    seconds(kind),
                    (kind == "app_cookie").then(|| {
                        attributes
                            .text("stickiness.app_cookie.cookie_name")
                            .to_owned()
                    }),
                ),
            },
            is_least_outstanding: attributes.text("load_balancing.algorithm.type")
                == "least_outstanding_requests",
            slow_start: Duration::from_secs(
                attributes.get("slow_start.duration_seconds").unwrap_or(0),
            ),
            record: Some(record.clone()),
        }
    }

    /// The settings of a Service Connect group.
    pub(super) fn of_alias(is_http2: bool) -> Self {
        Self {
            is_http2,
            ejects_outliers: true,
            ..Self::default()
        }
    }

    fn fails_open(&self, backends: &[Arc<Backend>]) -> bool {
        let (count, percentage) = self.healthy_min;
        // Targets that are still starting do not make a group unhealthy.
        let checked = if count > 1 || percentage > 0 {
            backends
                .iter()
                .filter(|one| one.is_routable() || one.has_failed())
                .count()
        } else {
            0
        };
        let needed = count.max((percentage * checked).div_ceil(100)).min(checked);
        backends
            .iter()
            .filter(|one| one.is_routable())
            .nth(needed.saturating_sub(1))
            .is_none()
    }

    pub(super) fn drain_limit(&self) -> Duration {
        let stated = self
            .record
            .as_ref()
            .and_then(TargetGroup::deregistration_delay_s);
        Duration::from_secs(stated.unwrap_or(CONNECT_DRAIN_S))
    }
}

/// One target.
pub(super) struct Backend {
    /// The id of the target's task, or of its row if it was registered by hand.
    pub(super) owner: String,
    pub(super) address: SocketAddrV4,
    /// A hash of `owner` that identifies the target in cookies.
    pub(super) token: u64,
    pub(super) checks: Mutex<Checks>,
    pub(super) pool: Pool,
    /// Cancelled when it leaves its group.
    pub(super) removed: CancellationToken,
    /// Cancelled when its deregistration delay is over, if its group ends drains.
    pub(super) expired: CancellationToken,
    /// Notified while it is unhealthy, if its group resets such connections.
    pub(super) failed: Notify,
    pub(super) is_at_other_site: AtomicBool,
    /// When the last probe of the target's machine ended, and whether the machine was dead. The lock is held during a probe.
    pub(super) machine_probe: tokio::sync::Mutex<Option<(Instant, bool)>>,
    is_routable: AtomicBool,
    leases: AtomicUsize,
    times: Mutex<Times>,
}

#[derive(Default)]
struct Times {
    healthy_since: Option<Instant>,
    ejected_until: Option<Instant>,
    /// Whether the cause of the last ejection was that the target's machine did not answer.
    was_unreachable: bool,
    /// The failed requests in a row, and the time of the first.
    failures: Option<(u32, Instant)>,
    /// The number of consecutive outlier ejections, and when the last ends. A health check does not end an outlier ejection.
    outlier: Option<(u32, Instant)>,
}

impl Backend {
    pub(super) fn new(owner: &str, address: SocketAddrV4, is_healthy: bool) -> Self {
        Self {
            owner: owner.to_owned(),
            address,
            token: hash(owner),
            checks: Mutex::new(Checks::new(is_healthy, Instant::now())),
            pool: Pool::default(),
            removed: CancellationToken::new(),
            expired: CancellationToken::new(),
            failed: Notify::new(),
            is_at_other_site: false.into(),
            machine_probe: tokio::sync::Mutex::new(None),
            is_routable: is_healthy.into(),
            leases: 0.into(),
            times: Mutex::default(),
        }
    }

    /// Updates the target's health check state, and with it whether the target gets traffic.
    pub(super) fn update(&self, change: impl FnOnce(&mut Checks)) {
        let mut checks = self.checks.lock();
        change(&mut checks);
        match (
            self.is_routable
                .swap(checks.is_healthy(), Ordering::Relaxed),
            checks.is_healthy(),
        ) {
            (false, true) => {
                *self.times.lock() = Times {
                    healthy_since: Some(Instant::now()),
                    ..Times::default()
                }
            }
            (true, false) => self.pool.clear(),
            _ => {}
        }
    }

    pub(super) fn eject(&self, cause: ErrorKind) {
        let span = match cause {
            ErrorKind::TimedOut | ErrorKind::HostUnreachable => LONG_EJECTION,
            _ => EJECTION,
        };
        self.pool.clear();
        let mut times = self.times.lock();
        times.ejected_until = Some(Instant::now() + span);
        times.was_unreachable = span == LONG_EJECTION;
    }

    /// Whether the target is ejected because its machine did not answer.
    pub(super) fn is_unreachable(&self) -> bool {
        let times = self.times.lock();
        times.was_unreachable && times.ejected_until > Some(Instant::now())
    }

    /// Counts the result of a request for outlier detection.
    pub(super) fn record(&self, has_failed: bool) {
        let (mut times, now) = (self.times.lock(), Instant::now());
        if times.outlier.is_some_and(|(_, until)| until > now) {
            return;
        }
        let recent = times
            .failures
            .take()
            .filter(|(_, since)| now - *since < OUTLIER_SPAN);
        match recent.unwrap_or((0, now)) {
            _ if !has_failed => times.outlier = None,
            (count, since) if count + 1 < OUTLIER_FAILURES => {
                times.failures = Some((count + 1, since));
            }
            _ => {
                let spans = times
                    .outlier
                    .map_or(1, |(spans, _)| OUTLIER_SPANS_MAX.min(spans + 1));
                times.outlier = Some((spans, now + OUTLIER_SPAN * spans));
            }
        }
    }

    pub(super) fn end_ejection(&self) {
        self.times.lock().ejected_until = None;
    }

    pub(super) fn is_routable(&self) -> bool {
        self.is_routable.load(Ordering::Relaxed)
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.checks.lock().verdict, Some(Err(_)))
    }

    /// Its requests and connections in progress.
    pub(super) fn load(&self) -> usize {
        self.leases.load(Ordering::SeqCst)
    }

    pub(super) fn is_ejected(&self) -> bool {
        let times = self.times.lock();
        times
            .ejected_until
            .max(times.outlier.map(|(_, until)| until))
            .is_some_and(|until| until > Instant::now())
    }

    /// During its slow start a target takes a share of its turns that grows from none to all. `draw` is between 0 and 1.
    fn takes_turn(&self, slow_start: Duration, draw: f64) -> bool {
        slow_start.is_zero()
            || self
                .times
                .lock()
                .healthy_since
                .is_none_or(|since| since.elapsed() >= slow_start.mul_f64(draw))
    }
}

/// Marks a target as in use by one request or connection. A drain waits until all leases are dropped.
pub(super) struct Lease(Arc<Backend>);

impl std::ops::Deref for Lease {
    type Target = Arc<Backend>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.0.leases.fetch_sub(1, Ordering::SeqCst);
    }
}

/// How a sticky client's preferred target is identified.
#[derive(Clone, Copy)]
pub(super) enum Affinity {
    None,
    Token(u64),
    Client(IpAddr),
}

/// The `turn`th number of a sequence that covers 0 to 1 evenly at every length.
pub(super) fn evenly(turn: u64) -> f64 {
    (turn.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 11) as f64 / (1_u64 << 53) as f64
}

pub(super) struct Group {
    pub(super) name: String,
    pub(super) token: u64,
    pub(super) settings: ArcSwap<Settings>,
    pub(super) metrics: GroupMetrics,
    /// Targets are leased and removed under this lock, so a removed target is never leased.
    members: Mutex<Members>,
}

#[derive(Default)]
struct Members {
    backends: Vec<Arc<Backend>>,
    next: usize,
    turn: u64,
}

impl Group {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            token: hash(name),
            settings: ArcSwap::default(),
            metrics: GroupMetrics::new(name),
            members: Mutex::default(),
        }
    }

    pub(super) fn insert(&self, backend: Arc<Backend>) {
        self.members.lock().backends.push(backend);
    }

    pub(super) fn remove(&self, backend: &Arc<Backend>) {
        self.members
            .lock()
            .backends
            .retain(|other| !Arc::ptr_eq(other, backend));
        backend.removed.cancel();
        backend.pool.clear();
    }

    pub(super) fn backends(&self) -> Vec<Arc<Backend>> {
        self.members.lock().backends.clone()
    }

    /// Whether a target that is believed to work is left after `current` and those `tried`.
    pub(super) fn has_other(&self, current: &Backend, tried: &[u64]) -> bool {
        self.members.lock().backends.iter().any(|one| {
            one.token != current.token
                && !tried.contains(&one.token)
                && one.is_routable() == current.is_routable()
                && !one.is_ejected()
        })
    }

    pub(super) fn has_healthy(&self) -> bool {
        self.members
            .lock()
            .backends
            .iter()
            .any(|one| one.is_routable())
    }

    /// Ends the connections to unhealthy targets, unless the group fails open.
    pub(super) fn reset_unhealthy(&self, backends: &[Arc<Backend>]) {
        let settings = self.settings.load();
        if settings.resets_unhealthy && !settings.fails_open(backends) {
            backends
                .iter()
                .filter(|one| one.has_failed())
                .for_each(|one| one.failed.notify_waiters());
        }
    }

    /// Picks a target whose token is not in `tried`. Only healthy targets qualify, unless the group fails open. A target at
    /// another site is used only if this site has none that works.
    pub(super) fn pick(
        &self,
        settings: &Settings,
        affinity: Affinity,
        tried: &[u64],
    ) -> Option<Lease> {
        let mut members = self.members.lock();
        members.turn += 1;
        let Members {
            backends,
            next,
            turn,
        } = &mut *members;
        let (first, draw) = (*next % backends.len().max(1), evenly(*turn));
        let fails_open = settings.fails_open(backends);
        let healthy = (first..backends.len()).chain(0..first).filter(|at| {
            (fails_open || backends[*at].is_routable()) && !tried.contains(&backends[*at].token)
        });
        let reachable = healthy.clone().filter(|at| !backends[*at].is_ejected());
        let is_here = |at: &usize| !backends[*at].is_at_other_site.load(Ordering::Relaxed);
        let stays_here = reachable.clone().any(|at| is_here(&at));
        let nearest = reachable.clone().filter(|at| !stays_here || is_here(at));
        let preferred = match affinity {
            Affinity::None => None,
            Affinity::Token(token) => reachable.clone().find(|at| backends[*at].token == token),
            Affinity::Client(address) => {
                let client = hash(&address.to_string());
                nearest.clone().max_by_key(|at| {
                    (backends[*at].token ^ client).wrapping_mul(0x9e37_79b9_7f4a_7c15)
                })
            }
        };
        let chosen = preferred.or_else(|| {
            let mut ready = nearest
                .clone()
                .filter(|at| backends[*at].takes_turn(settings.slow_start, draw));
            let found = if settings.is_least_outstanding {
                ready.min_by_key(|at| backends[*at].load())
            } else if settings.is_random {
                crate::random::draw(|generator| ready.choose(generator))
            } else {
                ready.next()
            };
            found
                .or_else(|| nearest.clone().next())
                .or_else(|| healthy.clone().next())
                .inspect(|at| *next = at + 1)
        })?;
        backends[chosen].leases.fetch_add(1, Ordering::SeqCst);
        Some(Lease(Arc::clone(&backends[chosen])))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn group(healthy: [bool; 3]) -> Group {
        let group = Group::new("g");
        for (port, is_healthy) in (0..).zip(healthy) {
            group.insert(Arc::new(Backend::new(
                &port.to_string(),
                SocketAddrV4::new([10, 0, 0, 1].into(), port),
                is_healthy,
            )));
        }
        group
    }

    fn shares(group: &Group, settings: &Settings) -> [usize; 3] {
        let picked: Vec<u16> = (0..300)
            .map(|_| {
                group
                    .pick(settings, Affinity::None, &[])
                    .unwrap()
                    .address
                    .port()
            })
            .collect();
        [0, 1, 2].map(|port| picked.iter().filter(|one| **one == port).count())
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_target_gets_a_growing_share_and_an_ejected_one_none() {
        let (group, settings) = (
            group([true, true, false]),
            Settings {
                slow_start: Duration::from_secs(100),
                ..Settings::default()
            },
        );
        assert_eq!(shares(&group, &settings), [150, 150, 0]);
        group.backends()[2].update(|checks| checks.set_replicated(true));
        tokio::time::advance(Duration::from_secs(20)).await;
        assert!((10..50).contains(&shares(&group, &settings)[2]));
        tokio::time::advance(Duration::from_secs(80)).await;
        assert_eq!(shares(&group, &settings), [100; 3]);
        group.backends()[0].eject(ErrorKind::TimedOut);
        group.backends()[1].eject(ErrorKind::ConnectionRefused);
        tokio::time::advance(EJECTION).await;
        assert_eq!(shares(&group, &settings), [0, 150, 150]);
        group.backends()[0].end_ejection();
        assert_eq!(shares(&group, &settings), [100; 3]);
    }

    #[tokio::test]
    async fn all_targets_get_traffic_when_too_few_are_healthy() {
        let settings = |healthy_min| Settings {
            healthy_min,
            ..Settings::default()
        };
        let with = |healthy, healthy_min| {
            let group = group(healthy);
            for one in group.backends().iter().filter(|one| !one.is_routable()) {
                one.update(|checks| checks.verdict = Some(Err(Default::default())));
            }
            shares(&group, &settings(healthy_min))
        };
        assert_eq!(
            shares(&group([true, false, false]), &settings((2, 60))),
            [300, 0, 0],
            "two are starting"
        );
        assert_eq!(with([false; 3], (1, 0)), [100; 3]);
        assert_eq!(with([true, false, false], (1, 33)), [300, 0, 0]);
        assert_eq!(with([true, false, false], (1, 34)), [100; 3]);
        assert_eq!(with([true, true, false], (3, 0)), [100; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn five_failures_in_a_row_eject_a_target_for_longer_each_time() {
        let backend = &group([true; 3]).backends()[0];
        let after = |results: &str| {
            results.chars().for_each(|one| backend.record(one == '-'));
            backend.is_ejected()
        };
        assert_eq!([after("----+----"), after("-")], [false, true]);
        tokio::time::advance(OUTLIER_SPAN).await;
        assert_eq!([after(""), after("-----")], [false, true]);
        for is_ejected in [true, false] {
            tokio::time::advance(OUTLIER_SPAN).await;
            assert_eq!(after(""), is_ejected);
        }
    }

    #[tokio::test]
    async fn least_outstanding_requests_passes_over_a_busy_target() {
        let (group, settings) = (
            group([true; 3]),
            Settings {
                is_least_outstanding: true,
                ..Settings::default()
            },
        );
        let _busy = group.pick(&settings, Affinity::Token(hash("1")), &[]);
        assert_eq!(shares(&group, &settings), [150, 0, 150]);
    }
}
