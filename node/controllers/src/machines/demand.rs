//! Estimates how many empty machines a set of waiting tasks needs, by first-fit-decreasing bin packing.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// CPU units, MiB and GPUs.
pub(super) type Size = [u64; 3];

/// One waiting task.
pub(super) struct Demand {
    pub(super) size: Size,
    /// Resources that two tasks on one machine cannot share, such as a fixed host port.
    pub(super) exclusive: BTreeSet<String>,
}

/// Returns the number of machines needed, and the number of tasks that are too large for any machine. If the machine size is
/// unknown, requests one machine in order to learn its size.
pub(super) fn machines_needed(mut tasks: Vec<Demand>, machine: Option<Size>) -> (usize, usize) {
    let Some(machine) = machine else {
        return (tasks.len().min(1), 0);
    };
    let fits = |task: &Demand, free: &Size| {
        task.size
            .iter()
            .zip(free)
            .all(|(needed, free)| needed <= free)
    };
    let too_large = tasks.extract_if(.., |task| !fits(task, &machine)).count();
    tasks.sort_by_key(|task| {
        Reverse(
            task.size
                .iter()
                .zip(machine)
                .map(|(needed, all)| u128::from(*needed) * 1000 / u128::from(all.max(1)))
                .max(),
        )
    });
    let mut machines: Vec<(Size, BTreeSet<String>)> = Vec::new();
    for task in tasks {
        let found = machines
            .iter()
            .position(|(free, taken)| fits(&task, free) && taken.is_disjoint(&task.exclusive));
        let place = found.unwrap_or_else(|| {
            machines.push((machine, BTreeSet::new()));
            machines.len() - 1
        });
        let (free, taken) = &mut machines[place];
        free.iter_mut()
            .zip(task.size)
            .for_each(|(free, needed)| *free -= needed);
        taken.extend(task.exclusive);
    }
    (machines.len(), too_large)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_packed_by_size_and_exclusive_resources() {
        let tasks = |sizes: &[u64], port: Option<&str>| {
            let task = |mib: &u64| Demand {
                size: [0, *mib, 0],
                exclusive: port.map(str::to_owned).into_iter().collect(),
            };
            sizes.iter().map(task).collect()
        };
        let machine = Some([1024, 1000, 0]);
        assert_eq!(
            machines_needed(tasks(&[300, 300, 700, 700], None), machine),
            (2, 0)
        );
        assert_eq!(
            machines_needed(tasks(&[1, 1, 1], Some("80")), machine),
            (3, 0)
        );
        assert_eq!(machines_needed(tasks(&[1001, 1000], None), machine), (1, 1));
        assert_eq!(machines_needed(tasks(&[5000, 5000], None), None), (1, 0));
        assert_eq!(machines_needed(Vec::new(), None), (0, 0));
    }
}
