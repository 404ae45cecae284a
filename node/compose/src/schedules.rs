//! Reads the schedules under a service's `x-quorate`.

use quorate_operations::project::Schedule;
use serde_json::Value;

use super::domains::check_keys;
use super::item::{Item, Result};
use super::{Reader, Service, shorten};

const KEYS: [&str; 6] = [
    "schedule",
    "name",
    "time_zone",
    "command",
    "retries",
    "time_limit",
];
/// Scheduler's limit.
const NAME_MAX: usize = 64;

impl Reader {
    /// Takes the entries that have `schedule` out of `declared`, and leaves the domains.
    pub(super) fn schedules(
        &mut self,
        declared: &mut Item,
        item: &Item,
        service: &mut Service,
    ) -> Result<()> {
        let is_schedule = |it: &Value| it.get("schedule").is_some();
        for entry in declared
            .clone()
            .items()
            .into_iter()
            .filter(|it| is_schedule(&it.value))
        {
            if self.relations.joins.contains_key(&service.name) {
                return Err(entry.error(
                    "a service that runs in the task of another service cannot have a schedule",
                ));
            }
            let schedule = self.schedule(entry.clone(), &service.family)?;
            if service.schedules.iter().any(|it| it.name == schedule.name) {
                return Err(entry.error("give each schedule of a service its own `name`"));
            }
            if schedule.command.is_empty() && service.replicas.is_none() {
                return Err(entry.error("the schedule of a global service needs a `command`"));
            }
            service.schedules.push(schedule);
        }
        match &mut declared.value {
            Value::Array(entries) => entries.retain(|it| !is_schedule(it)),
            only if is_schedule(only) => *only = Value::Null,
            _ => {}
        }
        if service.is_scheduled_only() {
            if service.sets_replicas && service.replicas > Some(0)
                || item.value["ports"].get(0).is_some()
                || !declared.clone().items().is_empty()
            {
                return Err(declared.error("a service with replicas, ports or a domain keeps running, so its schedule needs a `command`"));
            }
            (service.replicas, service.sets_replicas) = (Some(0), true);
        }
        Ok(())
    }

    fn schedule(&mut self, mut entry: Item, family: &str) -> Result<Schedule> {
        check_keys(&entry, &KEYS)?;
        let name = entry
            .take("name")
            .text()?
            .map(|it| format!("-{it}"))
            .unwrap_or_default();
        if !name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        {
            return Err(entry.error(
                "a schedule's name may contain only letters, digits, hyphens, underscores and dots",
            ));
        }
        Ok(Schedule {
            name: shorten(&format!("{family}{name}"), NAME_MAX),
            cron: entry.take("schedule").required()?,
            time_zone: entry.take("time_zone").text()?,
            command: self.words(&entry.take("command"))?,
            retries: entry.take("retries").parse("a number")?.unwrap_or(0),
            time_limit_s: entry
                .take("time_limit")
                .milliseconds()?
                .map(|ms| ms.div_ceil(1000)),
        })
    }
}
