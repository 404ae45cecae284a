//! Tracks the target groups and targets of the endpoint table, and drains removed targets that are still in use.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_proto::agent::{self as wire, Verdict};
use tokio::time::Instant;

use super::group::{Backend, Group};
use super::{Shared, health};

/// The maximum number of health verdicts in one report. The rest follow once the cluster has recorded these.
const VERDICTS_MAX: usize = 200;

/// A health verdict without the details of its failure. A checker reports a verdict again only if its vote changes.
#[derive(PartialEq, Eq)]
enum Vote {
    Healthy,
    Unhealthy,
    Abstention,
}

impl Vote {
    /// The vote of a verdict with this failure description, which is empty for a healthy target.
    fn of(description: &str) -> Self {
        match description {
            "" => Self::Healthy,
            health::UNREACHABLE => Self::Abstention,
            _ => Self::Unhealthy,
        }
    }
}

struct Member {
    group: Arc<Group>,
    backend: Arc<Backend>,
    /// The health verdict that the cluster has recorded from each checking instance.
    votes: BTreeMap<String, String>,
    /// The target's site, unless it is this site.
    other_site: Option<String>,
}

#[derive(Default)]
pub(super) struct Targets {
    groups: BTreeMap<String, Arc<Group>>,
    /// The targets, by the key of their entry in the endpoint table.
    members: BTreeMap<String, Vec<Member>>,
    /// Removed targets, each with the end of its deregistration delay and whether its connections are closed then.
    draining: Vec<(Arc<Backend>, Instant, bool)>,
}

impl Targets {
    pub(super) fn is_draining(&self) -> bool {
        !self.draining.is_empty()
    }

    pub(super) fn group(&mut self, name: &str) -> Arc<Group> {
        Arc::clone(
            self.groups
                .entry(name.to_owned())
                .or_insert_with(|| Arc::new(Group::new(name))),
        )
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.groups.values()
    }

    /// Replaces the targets of one entry.
    pub(super) fn set(&mut self, key: &str, entry: Option<&wire::Targets>) {
        let mut old = self.members.remove(key).unwrap_or_default();
        for (owner, target) in entry
            .iter()
            .flat_map(|entry| entry.targets.iter().map(|target| (&entry.owner, target)))
        {
            let (group, address) = (
                self.group(&target.group),
                SocketAddrV4::new(target.address.into(), target.port as u16),
            );
            let backend = match old
                .iter()
                .position(|one| Arc::ptr_eq(&one.group, &group) && one.backend.address == address)
            {
                Some(known) => old.swap_remove(known).backend,
                None => {
                    let backend = Arc::new(Backend::new(owner, address, target.is_healthy));
                    group.insert(Arc::clone(&backend));
                    backend
                }
            };
            backend.update(|checks| checks.set_replicated(target.is_healthy));
            // The proxy does not learn this from requests whose clients give up before the connect timeout.
            if target.is_suspected {
                backend.eject(ErrorKind::HostUnreachable);
            }
            backend
                .is_at_other_site
                .store(target.other_site.is_some(), Ordering::Relaxed);
            self.members
                .entry(key.to_owned())
                .or_default()
                .push(Member {
                    group,
                    backend,
                    votes: target.votes.clone(),
                    other_site: target.other_site.clone(),
                });
        }
        for Member { group, backend, .. } in old {
            group.remove(&backend);
            self.draining.push((
                backend,
                Instant::now() + group.settings.load().drain_limit(),
                group.settings.load().ends_drains,
            ));
        }
    }

    /// Completes finished drains, and returns the owner ids of the targets that are still draining.
    pub(super) fn busy(&mut self, now: Instant) -> Vec<String> {
        for (backend, _, is_cut) in self.draining.extract_if(.., |(backend, until, _)| {
            backend.load() == 0 || *until <= now
        }) {
            if is_cut {
                backend.expired.cancel();
            }
            backend.pool.clear();
        }
        self.draining
            .iter()
            .map(|(backend, ..)| backend.owner.clone())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    }

    /// Starts the health checks that are due. On a checker instance, returns the verdicts that the cluster has not recorded yet.
    ///
    /// A site checks its own targets. The first of the `checked_sites` also checks the targets of sites without a checker. Any other
    /// target is checked only while it fails, and otherwise has the cluster's verdict.
    pub(super) fn check(
        &self,
        shared: &Arc<Shared>,
        own: &wire::Ingress,
        checked_sites: &BTreeSet<&str>,
        now: Instant,
    ) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        let checks_for_others = own.is_checker && checked_sites.first() == Some(&own.site.as_str());
        for Member {
            group,
            backend,
            votes,
            other_site,
        } in self.members.values().flatten()
        {
            let is_responsible = other_site
                .as_deref()
                .is_none_or(|site| checks_for_others && !checked_sites.contains(site));
            let is_checked = is_responsible || backend.is_ejected() || backend.has_failed();
            if !is_checked {
                backend.update(|checks| checks.verdict = None);
            }
            let (settings, mut checks) = (group.settings.load_full(), backend.checks.lock());
            if is_checked && settings.record.is_some() && checks.begin(now) {
                tokio::spawn(health::check(
                    Arc::clone(shared),
                    settings,
                    Arc::clone(backend),
                ));
            }
            if !own.is_checker || verdicts.len() >= VERDICTS_MAX {
                continue;
            }
            let recorded = votes.get(&own.instance_id);
            let verdict = if is_responsible {
                checks.verdict.clone()
            } else {
                // An earlier vote is withdrawn by abstaining.
                recorded.map(|_| health::abstention())
            };
            let Some(verdict) = verdict else {
                continue;
            };
            let (reason, description) = verdict.err().unwrap_or_default();
            let is_recorded = recorded.is_some_and(|vote| Vote::of(vote) == Vote::of(&description));
            if !is_recorded {
                verdicts.push(Verdict {
                    is_unreachable: description == health::UNREACHABLE,
                    owner: backend.owner.clone(),
                    group: group.name.clone(),
                    reason: reason.to_owned(),
                    description,
                });
            }
        }
        verdicts
    }

    /// Closes idle connections, updates the gauges, and forgets groups that nothing refers to.
    pub(super) fn maintain(&mut self, now: Instant) {
        for group in self.groups.values() {
            let backends = group.backends();
            backends.iter().for_each(|backend| backend.pool.expire(now));
            group.reset_unhealthy(&backends);
            group.metrics.set_gauges(&backends);
        }
        self.groups.retain(|_, group| {
            Arc::strong_count(group) > 1 || group.settings.load().record.is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::group::{Affinity, Settings};
    use super::*;

    #[tokio::test]
    async fn a_suspected_target_gets_requests_only_if_no_other_target_is_left() {
        let mut targets = Targets::default();
        for (owner, port, is_suspected) in [("a", 1, false), ("b", 2, false), ("b", 2, true)] {
            let target = wire::Target {
                group: "g".to_owned(),
                port,
                is_healthy: true,
                is_suspected,
                ..wire::Target::default()
            };
            let entry = wire::Targets {
                owner: owner.to_owned(),
                targets: vec![target],
            };
            targets.set(owner, Some(&entry));
        }
        let group = targets.group("g");
        let pick = || {
            let lease = group.pick(&Settings::default(), Affinity::None, &[]);
            lease.map(|it| it.address.port())
        };
        assert_eq!([pick(), pick(), pick()], [Some(1); 3]);
        targets.set("a", None);
        assert_eq!(pick(), Some(2));
    }
}
