//! SearchTasks: ListTasks with a text filter, a choice of order, an offset and a total. It needs the permission for ListTasks, and returns only ids.

use std::cmp::Ordering;

use quorate_aws::exception::Exception;
use quorate_aws::input::check_length;
use quorate_core::state::{DesiredStatus, Task};
use quorate_operations::admin;
use quorate_operations::admin::SearchTasks;
use quorate_operations::admin::TaskOrder;
use quorate_services_base::context::Context;
use quorate_services_ecs::ecs::tasks::Row;
use quorate_services_ecs::ecs::{clusters, instances, services};

/// The same limit as in DescribeTasks.
const LIMIT_MAX: usize = 100;
const FILTER_MAX: usize = 255;

fn compare(row: &Row<'_>, other: &Row<'_>, sort: TaskOrder) -> Ordering {
    let first = match sort {
        TaskOrder::Created => row.created_at.cmp(&other.created_at),
        TaskOrder::Task => Ordering::Equal,
        TaskOrder::Status => row.status.cmp(&other.status),
        TaskOrder::Definition => row.definition.cmp(other.definition),
        TaskOrder::Group => row.group.cmp(other.group),
        TaskOrder::Instance => row.instance.cmp(&other.instance),
    };
    first.then(row.id.cmp(&other.id))
}

fn matches(row: &Row<'_>, filter: &str) -> bool {
    let contains = |text: &str| {
        text.as_bytes()
            .windows(filter.len())
            .any(|part| part.eq_ignore_ascii_case(filter.as_bytes()))
    };
    let starts_id = || {
        filter.len() <= 32
            && u128::from_str_radix(filter, 16) == Ok(row.id.as_u128() >> (128 - 4 * filter.len()))
    };
    filter.is_empty()
        || contains(row.definition.family.as_str())
        || contains(row.group)
        || contains(row.status.as_str())
        || starts_id()
}

pub(super) fn tasks(
    cx: &Context<'_>,
    request: SearchTasks,
) -> Result<admin::TaskSearch, Exception> {
    check_length("filter", &request.filter, FILTER_MAX)?;
    let limit = request.limit.unwrap_or(LIMIT_MAX);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Exception::invalid_parameter(format!(
            "limit must be between 1 and {LIMIT_MAX}."
        )));
    }
    let (state, cluster) = (
        cx.state,
        clusters::existing(cx, request.cluster.as_deref())?,
    );
    let instance = request
        .container_instance
        .as_deref()
        .map(|text| instances::named(cx, cluster, text))
        .transpose()?
        .map(|one| &one.id);
    let service = request
        .service_name
        .as_deref()
        .map(|text| services::named(cx, cluster, text))
        .transpose()?;
    // Comparing names costs a cache miss for each task.
    let is_only_cluster = state.clusters().nth(1).is_none();
    let is_ours = |task: &&Task| is_only_cluster || task.cluster == cluster.name;
    let all: Box<dyn Iterator<Item = Row<'_>>> = match (service, instance) {
        (Some(service), _) => Box::new(Row::of_service(state, &service.key)),
        (None, Some(instance)) => Box::new(state.tasks_on(instance).filter(is_ours).map(Row::of)),
        // Reading all tasks in order is faster than looking up those of the cluster.
        (None, None) => {
            let waiting = state
                .waiting_tasks()
                .filter(|task| task.new.cluster == cluster.name);
            Box::new(
                state
                    .tasks()
                    .filter(is_ours)
                    .map(Row::of)
                    .chain(waiting.map(Row::of_waiting)),
            )
        }
    };
    let desired = request.desired_status.map(|desired| match desired {
        admin::DesiredStatus::Running => DesiredStatus::Running,
        admin::DesiredStatus::Stopped => DesiredStatus::Stopped,
    });
    let matching = all.filter(|row| {
        desired.is_none_or(|desired| row.desired == desired)
            && instance.is_none_or(|id| row.instance == Some(id))
            && request
                .started_by
                .as_ref()
                .is_none_or(|by| by == row.started_by)
            && matches(row, &request.filter)
    });
    let compare = |a: &Row<'_>, b: &Row<'_>| {
        if request.descending {
            compare(b, a, request.sort)
        } else {
            compare(a, b, request.sort)
        }
    };
    let (mut rows, total) = least(matching, request.offset.saturating_add(limit), compare);
    let page = select(&mut rows, request.offset, limit, compare);
    Ok(admin::TaskSearch {
        task_arns: page
            .iter()
            .map(|row| cx.arn_scope.task(&cluster.name, row.id))
            .collect(),
        total,
    })
}

/// Returns a subset that includes the `count` smallest items, and the total number of items. Memory use does not grow with the total.
fn least<T>(
    items: impl Iterator<Item = T>,
    count: usize,
    compare: impl Fn(&T, &T) -> Ordering,
) -> (Vec<T>, usize) {
    let (mut kept, mut total) = (Vec::new(), 0);
    for item in items {
        total += 1;
        kept.push(item);
        if kept.len() / 8 > count {
            kept.select_nth_unstable_by(count, &compare);
            kept.truncate(count);
        }
    }
    (kept, total)
}

/// The items that a sort would put from `offset` on, in linear time.
fn select<T>(
    items: &mut [T],
    offset: usize,
    limit: usize,
    compare: impl Fn(&T, &T) -> Ordering,
) -> &[T] {
    let end = offset.saturating_add(limit).min(items.len());
    if offset >= end {
        return &[];
    }
    items.select_nth_unstable_by(end - 1, &compare);
    items[..end].select_nth_unstable_by(offset, &compare);
    items[offset..end].sort_unstable_by(&compare);
    &items[offset..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_that_of_the_sorted_list() {
        let page = |offset| {
            select(
                &mut least(
                    (0..100).map(|n| n * 37 % 100),
                    usize::saturating_add(offset, 3),
                    i32::cmp,
                )
                .0,
                offset,
                3,
                i32::cmp,
            )
            .to_vec()
        };
        assert_eq!(
            [page(0), page(41), page(98), page(100), page(usize::MAX)],
            [
                vec![0, 1, 2],
                vec![41, 42, 43],
                vec![98, 99],
                vec![],
                vec![]
            ]
        );
    }
}
