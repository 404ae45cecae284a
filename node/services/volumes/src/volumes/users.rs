//! Finds the services and tasks that mount a cluster's sticky volumes. They determine which volumes belong together, each
//! volume's backup policy, and where a volume can move.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::documents::Overrides;
use quorate_core::documents::definition::features::local_data;
use quorate_core::ids::ClusterName;
use quorate_core::network::NetworkRequest;
use quorate_core::placement::{Need, Pool, Problem, Rules, place_on};
use quorate_core::state::{Instance, InstanceStatus, RegisteredDefinition, Service, ServiceStatus};
use quorate_resources::extensions::COLOCATION_SUFFIX;
use quorate_resources::stateful::{REPLICAS_MAX, split_volume_name, volume_name};

use super::off_site::OffSite;
use super::policy::{
    BLOB_STORE, BackupPolicy, COMMAND_SETTINGS, SHARED_SETTINGS, Settings, of_labels,
};
use super::rows::Volume;

const CAPABILITY: &str = "quorate.capability.volume-backups";

pub struct Users<'a> {
    state: &'a State,
    cluster: &'a ClusterName,
    /// Each user's task definition, and its service unless it is a standalone task.
    all: Vec<(&'a RegisteredDefinition, Option<&'a Service>)>,
    /// The places in `all` of each volume's users.
    by_volume: BTreeMap<&'a str, BTreeSet<usize>>,
}

impl<'a> Users<'a> {
    pub fn of(state: &'a State, cluster: &'a ClusterName) -> Self {
        let services = state
            .services_in(cluster)
            .filter(|it| it.status == ServiceStatus::Active)
            .filter_map(|it| Some((&it.primary()?.definition, Some(it))));
        let holders = state
            .instances_in(cluster)
            .filter(|it| !it.sticky_volumes.is_empty());
        let tasks = holders
            .flat_map(|it| state.live_tasks_on(&it.id))
            .filter(|it| it.service.is_none())
            .map(|it| (&it.definition, None));
        let all = services.chain(tasks).filter_map(|(id, service)| {
            Some((
                state
                    .definition(id)
                    .filter(|it| !it.spec.sticky_volumes.is_empty())?,
                service,
            ))
        });
        let all = all.flat_map(|(definition, service)| {
            let stateful = service.filter(|_| definition.spec.stateful.is_some());
            let further = stateful.into_iter().flat_map(|it| {
                (1..REPLICAS_MAX).filter(|index| {
                    *index < it.replica_count() || state.replica_holder(it, *index).is_some()
                })
            });
            std::iter::once(0)
                .chain(further)
                .map(move |index| (definition.of_replica(index), service))
        });
        let all: Vec<(&RegisteredDefinition, _)> = all.collect();
        let mut by_volume = BTreeMap::<&str, BTreeSet<usize>>::new();
        for (place, &(definition, _)) in all.iter().enumerate() {
            for name in &definition.spec.sticky_volumes {
                by_volume.entry(name).or_default().insert(place);
            }
        }
        Self {
            state,
            cluster,
            all,
            by_volume,
        }
    }

    fn mounting(
        &self,
        name: &str,
    ) -> impl Iterator<Item = &(&'a RegisteredDefinition, Option<&'a Service>)> {
        let places = self.by_volume.get(name).into_iter().flatten();
        places.map(|place| &self.all[*place])
    }

    /// The instance that has the volume's current copy.
    pub(super) fn holder(&self, name: &str) -> Option<&'a Instance> {
        self.state.volume_holder(self.cluster, name)
    }

    /// The volume, and all volumes that must be on the same machine.
    pub(super) fn group(&self, name: &str) -> Vec<String> {
        let (mut group, mut at) = (vec![name], 0);
        let (mut members, mut users) = (BTreeSet::from([name]), BTreeSet::new());
        while let Some(&next) = group.get(at) {
            let places = self.by_volume.get(next).into_iter().flatten();
            for place in places.filter(|place| users.insert(**place)) {
                let others = self.all[*place].0.spec.sticky_volumes.iter();
                group.extend(others.map(String::as_str).filter(|it| members.insert(it)));
            }
            at += 1;
        }
        group.into_iter().map(str::to_owned).collect()
    }

    /// The backup labels of the volume's writer. Only the writer counts, because any deployer can define another service that
    /// names the volume. If the writer has no backup labels, the earlier labels are kept, except for the commands.
    pub(super) fn labels(&self, name: &str, volume: &Volume) -> Settings {
        let writer = self
            .state
            .volume_holder(self.cluster, name)
            .and_then(|holder| self.state.volume_writer(holder, name));
        let mut earlier = volume.labels.clone();
        match writer.and_then(|task| Some(labels_in(self.state.definition_of(task)?, name))) {
            Some(labels) if !labels.is_empty() => return labels,
            Some(_) => earlier.retain(|key, _| !COMMAND_SETTINGS.contains(&key.as_str())),
            None => {}
        }
        earlier
    }

    pub(super) fn row(&self, name: &str) -> Volume {
        Volume::record(self.state, self.cluster, name)
            .map(|it| it.data)
            .unwrap_or_default()
    }

    /// The schedules in the labels of the volumes that are backed up with this volume.
    pub(super) fn companion_schedules(&self, name: &str) -> BTreeSet<String> {
        self.group(name)[1..]
            .iter()
            .filter_map(|it| self.labels(it, &self.row(it)).remove("schedule"))
            .filter(|it| it != "off")
            .collect()
    }

    /// The labels that would begin to affect the backups of `name` if it became one unit with `members`.
    fn settings_gained(&self, name: &str, members: &BTreeSet<String>) -> Vec<String> {
        let row = self.row(name);
        let Some(newest) = row.history().next_back() else {
            return Vec::new();
        };
        let group = BTreeSet::from_iter(self.group(name));
        let own = self.labels(name, &row);
        let mut gained = Vec::new();
        for other in members.iter().filter(|it| !group.contains(*it)) {
            let other_row = self.row(other);
            // Volumes with a common backup were one unit before their service was deleted.
            if other_row.backups.iter().all(|it| it.id != newest.id) {
                let deployed = self
                    .mounting(other)
                    .flat_map(|(definition, _)| labels_in(definition, other));
                let labels = deployed.chain(self.labels(other, &other_row));
                gained.extend(
                    labels
                        .filter(|(key, value)| own.get(key) != Some(value))
                        .map(|it| it.0),
                );
            }
        }
        gained
    }

    /// The backup settings that `definition` would change for a volume that has data or backups.
    pub fn settings_changed_by(&self, definition: &RegisteredDefinition) -> Vec<String> {
        let names = &definition.spec.sticky_volumes;
        let mut members = BTreeSet::new();
        for name in names {
            if !members.contains(name) {
                members.extend(self.group(name));
            }
        }
        let has_data = |name: &String| {
            !self.row(name).backups.is_empty()
                || self
                    .state
                    .volume_holder(self.cluster, name)
                    .is_some_and(|it| it.sticky_volumes[name].has_data)
        };
        if !members.iter().any(has_data) {
            return Vec::new();
        }
        let mut changed = Vec::from_iter(
            members
                .iter()
                .flat_map(|it| self.settings_gained(it, &members)),
        );
        for name in names {
            let new = labels_in(definition, name);
            // The launch of a service that has these labels was authorized already.
            let is_deployed = self
                .mounting(name)
                .any(|(other, _)| labels_in(other, name) == new);
            if !new.is_empty() && !is_deployed {
                let old = self.labels(name, &self.row(name));
                changed.extend(
                    new.keys()
                        .chain(old.keys())
                        .filter(|key| new.get(*key) != old.get(*key))
                        .cloned(),
                );
            }
        }
        changed
    }

    /// A volume's labels, and the settings from `volume configure` that override them.
    pub(super) fn layers(&self, name: &str, volume: &Volume) -> [Settings; 2] {
        // The settings of replica 0's volume are the defaults of the other replicas.
        let mut settings = match split_volume_name(name) {
            (_, 0) => Settings::new(),
            (declared, _) => self.row(declared).settings,
        };
        settings.extend(volume.settings.clone());
        [self.labels(name, volume), settings]
    }

    /// The policy that labels and `volume configure` give.
    pub(super) fn declared_policy(
        &self,
        name: &str,
        volume: &Volume,
    ) -> Result<BackupPolicy, Exception> {
        let mut members = vec![self.layers(name, volume)];
        for other in &self.group(name)[1..] {
            members.push(self.layers(
                other,
                &Volume::record(self.state, self.cluster, other)?.data,
            ));
        }
        combined_policy(&members[0], &members)
    }

    /// If the volume's replica passes its route check, the volume of a replica that does not pass it and is backed up instead.
    pub(super) fn stand_in(&self, name: &str) -> Option<String> {
        let (declared, index) = split_volume_name(name);
        let service = self
            .mounting(name)
            .filter_map(|it| it.1)
            .find(|it| self.state.is_routed(it, index))?;
        let standbys =
            (0..service.replica_count()).filter(|it| !self.state.is_routed(service, *it));
        standbys
            .map(|it| volume_name(declared, it))
            .find(|it| self.holder(it).is_some_and(Instance::is_reporting))
    }

    /// The policy in force. A volume without a schedule gets the off-site backup's schedule, or else the default.
    pub fn policy(&self, name: &str, volume: &Volume) -> Result<BackupPolicy, Exception> {
        let mut policy = self.declared_policy(name, volume)?;
        if name.ends_with(COLOCATION_SUFFIX) || self.stand_in(name).is_some() {
            // A colocation volume is empty, and a routed replica's data is backed up from another replica.
            policy.schedule = Some("off".to_owned());
        } else if let Some(off_site) = OffSite::of(self.state).filter(|_| policy.schedule.is_none())
        {
            policy.inherit(off_site.data.schedule, off_site.data.keep_daily);
        } else if policy.schedule.is_none() && self.state.is_migrated() {
            policy.use_default_schedule();
        }
        Ok(policy)
    }

    /// Refuses if a service of the volume also writes to a place that would stay behind on its machine.
    pub(super) fn check_no_host_data(&self, name: &str) -> Result<(), String> {
        let found = self.mounting(name).find_map(|(definition, service)| {
            Some((
                &(*service)?.key.name,
                local_data(definition.parsed()).into_iter().next()?,
            ))
        });
        found.map_or(Ok(()), |(service, place)| Err(format!(
        "the service {service} also writes to {place} on its machine, and would not find those files on another machine. \
         Once the other machine has the files, or if they are not needed, add --leave-host-data to `quorate volume move`, `restore` or `recover` for {name}"
    )))
    }

    /// Whether a service would start a task that mounts the volume.
    pub fn is_wanted(&self, name: &str) -> bool {
        self.mounting(name).any(|(_, service)| {
            service.is_some_and(|it| {
                it.replica_count() > split_volume_name(name).1
                    && it.primary().is_some_and(|it| !it.has_given_up())
            })
        })
    }

    /// Whether a new image has run on the volume, and its deployment has not completed.
    pub(super) fn has_newer_data(&self, name: &str) -> bool {
        let mut services = self.mounting(name).filter_map(|it| it.1);
        services.any(|it| it.has_newer_data && it.primary().map(|it| it.id) != it.completed)
    }

    /// Checks that the volume's services could run on the instance.
    pub fn check_fit(&self, name: &str, instance: &Instance) -> Result<(), String> {
        if instance.sticky_volumes.contains_key(name) {
            return Ok(());
        }
        if instance.status != InstanceStatus::Active {
            return Err(format!(
                "container instance {} is {}",
                instance.id,
                instance.status.as_str()
            ));
        }
        for (definition, service) in self
            .mounting(name)
            .filter_map(|(definition, service)| Some((definition, (*service)?)))
        {
            let (state, cluster) = (self.state, &service.key.cluster);
            let Some(revision) = service.primary().and_then(|it| state.revision(it.id)) else {
                continue;
            };
            let need = Need::of(
                state,
                cluster,
                definition,
                &Overrides::default(),
                &NetworkRequest::of_revision(&revision.document),
            );
            let need = Need {
                volumes: Default::default(),
                volume_block: None,
                other_replicas: definition
                    .spec
                    .stateful
                    .iter()
                    .flat_map(|_| state.other_replicas(service, split_volume_name(name).1))
                    .collect(),
                ..need
            };
            let rules = Rules::read(&definition.spec, &service.spec.constraints, &[])
                .map_err(|why| why.to_string())?;
            let refused = |why: String| {
                format!(
                    "the service {} does not fit on container instance {} ({})",
                    service.key.name,
                    instance.id,
                    why.trim_end_matches('.')
                )
            };
            let problem = Problem {
                state,
                cluster,
                need: &need,
                group: &service.group(),
                rules: &rules,
                seed: 0,
                count: 1,
            };
            place_on(&problem, instance)
                .map_err(|why| refused(why.detail().unwrap_or_else(|| why.to_string())))?;
            let strategy = &revision.spec.strategy;
            if !strategy.is_empty()
                && !strategy.iter().any(|item| {
                    Pool::of(state, &item.provider).is_some_and(|pool| pool.has(instance))
                })
            {
                return Err(refused(
                    "the instance belongs to another capacity provider".to_owned(),
                ));
            }
        }
        Ok(())
    }
}

/// The policy of one of the `members` that are backed up together. For a shared setting, `quorate volume configure` takes
/// precedence over labels. After that, the value that retains more wins.
pub(super) fn combined_policy(
    own: &[Settings; 2],
    members: &[[Settings; 2]],
) -> Result<BackupPolicy, Exception> {
    let mut settings = Settings::from_iter(own.clone().into_iter().flatten());
    for key in SHARED_SETTINGS {
        let values = members
            .iter()
            .flat_map(|it| it.iter().enumerate())
            .filter_map(|(layer, it)| Some((layer, it.get(key)?)));
        let chosen = values.max_by_key(|&(layer, value)| {
            (
                layer,
                value != BLOB_STORE,
                value.parse::<usize>().ok(),
                value,
            )
        });
        settings.extend(chosen.map(|(_, value)| (key.to_owned(), value.clone())));
    }
    // A volume without a schedule is backed up whenever another volume of its task is.
    let schedules = members
        .iter()
        .filter_map(|[labels, set]| set.get("schedule").or(labels.get("schedule")));
    if let Some(schedule) = schedules.filter(|it| *it != "off").max() {
        settings
            .entry("schedule".to_owned())
            .or_insert_with(|| schedule.clone());
    }
    BackupPolicy::parse(&settings)
}

fn labels_in(definition: &RegisteredDefinition, name: &str) -> Settings {
    definition
        .parsed()
        .volume(name)
        .map(of_labels)
        .unwrap_or_default()
}

/// Checks that the instance's agent can run a job's step.
pub fn check_agent(state: &State, instance: &Instance) -> Result<(), String> {
    let why = if !instance.is_reporting() || instance.status == InstanceStatus::Inactive {
        "does not report"
    } else if !instance.attributes.contains_key(CAPABILITY) {
        "cannot copy volumes; copying needs an up-to-date agent with a local Docker engine"
    } else if !quorate_services_identity::security::has_key(state, instance.id) {
        "has joined without a token; run `quorate join` on its machine"
    } else {
        return Ok(());
    };
    Err(format!("container instance {} {why}", instance.id))
}
