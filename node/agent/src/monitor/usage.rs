//! Turns the counters of containers into the rates of tasks. Does no I/O.

use std::collections::BTreeMap;

use quorate_proto::monitoring::TaskUsage;
use tokio::time::Instant;

use crate::runtime::ContainerKey;
use crate::runtime::access::Counters;

const UNITS_PER_CORE: f64 = 1024.0;

/// The counters of each container, and when they were read.
pub(super) type Readings = BTreeMap<ContainerKey, (Counters, Instant)>;

/// Each task's usage between two readings. Containers that are missing from `before` are skipped.
pub(super) fn between(before: &Readings, after: &Readings) -> Vec<TaskUsage> {
    let mut tasks = BTreeMap::new();
    for (key, (new, at)) in after {
        let Some((old, since)) = before.get(key).filter(|(_, since)| since < at) else {
            continue;
        };
        // A container restart resets its counters.
        let rate =
            |new: u64, old: u64| new.saturating_sub(old) as f64 / (*at - *since).as_secs_f64();
        let task = tasks.entry(key.task).or_insert_with(|| TaskUsage {
            task_id: key.task.to_string(),
            ..TaskUsage::default()
        });
        task.cpu_units += rate(new.cpu_ns, old.cpu_ns) / 1e9 * UNITS_PER_CORE;
        task.memory_bytes += new.memory_bytes;
        for (place, total) in [&mut task.received_bytes_per_s, &mut task.sent_bytes_per_s]
            .into_iter()
            .enumerate()
        {
            let own = rate(new.network[place], old.network[place]);
            *total = if new.shares_network {
                total.max(own)
            } else {
                *total + own
            };
        }
    }
    tasks.into_values().collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use super::*;
    use crate::runtime::TaskId;

    #[test]
    fn containers_add_up_and_a_shared_network_counts_once() {
        let (task, start) = (TaskId::parse(&"a".repeat(32)).unwrap(), Instant::now());
        let reading = |seconds: u64| -> Readings {
            let counters = Counters {
                cpu_ns: seconds * 250_000_000,
                memory_bytes: 7,
                network: [seconds * 100, seconds],
                shares_network: true,
            };
            ["a", "b"]
                .map(|name| {
                    (
                        ContainerKey {
                            task,
                            container: name.to_owned(),
                        },
                        (counters, start + Duration::from_secs(seconds)),
                    )
                })
                .into()
        };
        let expected = TaskUsage {
            task_id: task.to_string(),
            cpu_units: 512.0,
            memory_bytes: 14,
            received_bytes_per_s: 100.0,
            sent_bytes_per_s: 1.0,
        };
        assert_eq!(between(&reading(1), &reading(5)), [expected]);
        assert_eq!(between(&Readings::new(), &reading(5)), []);
    }
}
