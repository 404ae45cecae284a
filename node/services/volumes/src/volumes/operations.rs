//! The operations that start and cancel jobs, and that change a volume's settings.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_operations::admin;
use quorate_operations::admin::ConfigureVolumeBackups;
use quorate_operations::admin::VolumeJobRequest;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::{clusters, instances};
use quorate_services_base::records::{Changes, refuse_members};

use super::describe::{self};
use super::policy::SHARED_SETTINGS;
use super::rows::{JobKind, JobOptions, Volume};
use super::start::JobOrder;
use super::users::Users;

const LIST_MAX: usize = 1000;

/// Validates a volume name by ECS's rule. A replica's index may follow the name.
pub(super) fn check_name(name: &str) -> Result<(), Exception> {
    let (name, _) = quorate_resources::stateful::split_volume_name(name);
    let is_valid = (1..=255).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_valid.then_some(()).ok_or_else(|| Exception::invalid_parameter(format!("Invalid name '{name:.64}': up to 255 letters, numbers, hyphens and underscores are allowed.")))
}

/// Starts a job. Each kind of job has its own operation, and they all share this handler.
pub fn start(
    cx: &Context<'_>,
    request: VolumeJobRequest,
    changes: &mut Changes,
) -> Result<admin::VolumeJob, Exception> {
    let kind = match cx.operation {
        "RestoreVolume" => JobKind::Restore,
        "RecoverVolume" => JobKind::Recover,
        "MoveVolume" => JobKind::Move,
        "VerifyVolumeBackup" => JobKind::Verify,
        "DeleteVolumeBackup" => JobKind::Delete,
        _ => JobKind::Backup,
    };
    let options = JobOptions {
        is_by_default: false,
        skips_damage: request.skip_damaged,
        leaves_host_data: request.leave_host_data,
        verifies_all: request.all_backups,
        ignores_replicas: false,
    };
    check_members(kind, &request)?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let instance = |text: &String| {
        instances::find(cx, cluster, text)?.map(|it| it.id).ok_or_else(|| {
            Exception::invalid_parameter(format!(
                "The cluster {} has no instance with the id {text:.255}. Give an instance id from `quorate instance ls`, not a host name.",
                cluster.name
            ))
        })
    };
    let others = std::collections::BTreeSet::from_iter(
        request
            .other_names
            .into_iter()
            .filter(|it| *it != request.name),
    );
    let order = JobOrder {
        kind,
        names: [request.name].into_iter().chain(others).collect(),
        backup: request.backup,
        new_name: request.new_name,
        options,
        is_alone: request.only,
        target: request
            .container_instance
            .as_ref()
            .map(instance)
            .transpose()?,
        excluded: request
            .excluded_instances
            .iter()
            .map(instance)
            .collect::<Result<_, _>>()?,
    };
    order
        .names
        .iter()
        .chain(&order.new_name)
        .try_for_each(|name| check_name(name))?;
    Ok(describe::shown_job(
        cx.state,
        &order.start(cx, &cluster.name, cx.request, changes)?,
    ))
}

/// Checks that the members of the request suit this kind of job.
fn check_members(kind: JobKind, request: &VolumeJobRequest) -> Result<(), Exception> {
    let has_target = matches!(kind, JobKind::Restore | JobKind::Recover | JobKind::Move);
    refuse_members(&[
        ("only", kind != JobKind::Restore && request.only),
        (
            "skipDamaged",
            !matches!(kind, JobKind::Restore | JobKind::Recover) && request.skip_damaged,
        ),
        ("leaveHostData", !has_target && request.leave_host_data),
        ("allBackups", kind != JobKind::Verify && request.all_backups),
        (
            "otherNames",
            kind != JobKind::Restore && !request.other_names.is_empty(),
        ),
        (
            "newName",
            kind != JobKind::Restore && request.new_name.is_some(),
        ),
        (
            "A new name for several volumes",
            request.new_name.is_some() && !request.other_names.is_empty(),
        ),
        (
            "backup",
            matches!(kind, JobKind::Backup | JobKind::Move) && request.backup.is_some(),
        ),
        (
            "containerInstance",
            !has_target && request.container_instance.is_some(),
        ),
        (
            "excludedInstances",
            kind != JobKind::Move && !request.excluded_instances.is_empty(),
        ),
    ])?;
    if matches!(kind, JobKind::Recover | JobKind::Delete) && request.backup.is_none() {
        return Err(Exception::invalid_parameter(
            "This operation loses data, so the request must name the backup.",
        ));
    }
    check_at_most("Excluded instances", &request.excluded_instances, LIST_MAX)?;
    Ok(())
}

pub fn cancel(
    cx: &Context<'_>,
    request: admin::VolumeJobId,
    changes: &mut Changes,
) -> Result<admin::VolumeJob, Exception> {
    let mut job = describe::find_job(cx, &request)?;
    if job.data.phase().is_none() {
        return Err(Exception::invalid_parameter(
            "The job has already ended, so it cannot be cancelled.",
        ));
    }
    job.data.is_cancelled = true;
    changes.put(&job);
    Ok(describe::shown_job(cx.state, &job))
}

pub fn configure(
    cx: &Context<'_>,
    request: ConfigureVolumeBackups,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let users = Users::of(cx.state, cluster);
    let names = users.group(&request.name);
    let mut rows = vec![describe::existing(cx.state, cluster, &request.name)?];
    for name in &names[1..] {
        rows.push(Volume::record(cx.state, cluster, name)?);
    }
    // First record the warning for any change that a deployment made, because the new settings could hide that change.
    for (name, row) in names.iter().zip(&mut rows) {
        row.data.follow(&users, name, cx.wall);
        row.data.warning.take_if(|_| request.acknowledge);
    }
    for (key, value) in request.settings {
        let count = if SHARED_SETTINGS.contains(&key.as_str()) {
            rows.len()
        } else {
            1
        };
        if value.is_empty()
            && rows[..count]
                .iter()
                .all(|row| !row.data.settings.contains_key(&key))
        {
            return Err(Exception::invalid_parameter(format!(
                "The setting {key:.64} was not set with `quorate volume configure` for this volume, so there is nothing to reset."
            )));
        }
        for row in &mut rows[..count] {
            match value.as_str() {
                "" => row.data.settings.remove(&key),
                _ => row.data.settings.insert(key.clone(), value.clone()),
            };
        }
    }
    let members = Vec::from_iter(
        names
            .iter()
            .zip(&rows)
            .map(|(name, row)| users.layers(name, &row.data)),
    );
    for (at, row) in rows.iter_mut().enumerate() {
        let policy = super::users::combined_policy(&members[at], &members)?;
        super::destinations::find(cx.state, &policy.destination)?;
        super::destinations::check_owner(cx.state, &policy.destination, cluster)?;
        row.data.verify_failure.take_if(|_| request.acknowledge);
        row.data.seen_policy = Some(policy);
        changes.put(row);
    }
    Ok(Empty {})
}
