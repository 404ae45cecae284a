//! DescribeSecurity, SecureCluster and RotateCertificateAuthority.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::members::Members;
use quorate_core::state::{Instance, InstanceStatus};
use quorate_operations::admin;
use quorate_operations::admin::RotateCertificateAuthority;
use quorate_operations::admin::RotationStep;
use quorate_operations::admin::SecureCluster;
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::records::{Changes, Encrypted};
use quorate_services_base::{entropy, typed};
use serde::de::IgnoredAny;

use super::{SecuritySettings, has_key};

/// Limits rotations, because every node derives all generations of the CA when it starts.
const ROTATIONS_MAX: usize = 1000;

pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::Security, Exception> {
    let settings = SecuritySettings::of(cx.state);
    let authorities = settings.authorities(cx.keychain)?;
    let instance = |one: &Instance| admin::InstanceWithoutToken {
        container_instance_arn: cx.arn_scope.instance(&one.cluster, one.id),
        hostname: one.hostname.to_string(),
        agent_connected: one.connected,
    };
    Ok(admin::Security {
        revision: settings.revision,
        is_closed: settings.is_closed,
        key_file: admin::KeyFile {
            fingerprint: cx.keychain.current_fingerprint(),
            rotations: settings.keys.len(),
        },
        requires_roles: settings.requires_roles,
        certificate_authority: admin::CertificateAuthority {
            fingerprint: authorities.fingerprint().to_owned(),
            bundle: authorities.bundle(),
            is_rotating: settings.is_rotating(),
        },
        instances_without_token: without_token(cx).map(instance).collect(),
    })
}

fn without_token<'a>(cx: &'a Context<'_>) -> impl Iterator<Item = &'a Instance> {
    cx.state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive && !has_key(cx.state, one.id))
}

/// Rejects plain HTTP and agents without a token from now on.
pub fn secure(
    cx: &Context<'_>,
    request: SecureCluster,
    changes: &mut Changes,
) -> Result<admin::SecurityRevision, Exception> {
    if !request.confirm {
        return Err(Exception::invalid_parameter("confirm must be true."));
    }
    let in_use = without_token(cx)
        .filter(|one| one.connected || cx.state.live_tasks_on(&one.id).next().is_some())
        .count();
    if in_use > 0 && !request.force {
        return Err(Exception::invalid_parameter(format!(
            "{in_use} container instances have an agent without a token, and would lose their tasks. Run `quorate join` on them first, or use --force."
        )));
    }
    Ok(change(cx, changes, |settings| settings.is_closed = true))
}

/// Begins or finishes a rotation of the CA. Both steps need every member, because a node that missed `begin` could not reconnect
/// after `finish`.
pub fn rotate(cx: &Context<'_>, members: &Members, input: Input) -> Result<Intent, Exception> {
    typed::write(
        cx,
        input,
        |cx, request: RotateCertificateAuthority, changes| {
            check_all_up(members)?;
            if SecuritySettings::of(cx.state).rotated.len() >= ROTATIONS_MAX
                && matches!(request.step, RotationStep::Begin)
            {
                return Err(Exception::invalid_parameter(format!(
                    "The CA can be rotated at most {ROTATIONS_MAX} times."
                )));
            }
            Ok(change(cx, changes, |settings| match request.step {
                RotationStep::Begin if settings.is_rotating() => {}
                RotationStep::Begin => settings.rotated.push(Encrypted::new(
                    cx.keychain,
                    &SecuritySettings::key(),
                    &hex::encode(entropy::bytes::<32>()),
                )),
                RotationStep::Finish => settings.first_trusted = settings.rotated.len(),
            }))
        },
    )
}

pub(super) fn check_all_up(members: &Members) -> Result<(), Exception> {
    let mut all = members.voters.iter().chain(&members.learners);
    match all.find(|node| !members.reachable.contains(node) || !members.caught_up.contains(node)) {
        Some(node) => Err(Exception::invalid_parameter(format!(
            "Node {node} is down or behind, and a rotation needs every node. Bring it back or remove it."
        ))),
        None => Ok(()),
    }
}

/// Returns the revision that nodes report once they have stored the change.
pub(super) fn change(
    cx: &Context<'_>,
    changes: &mut Changes,
    change: impl FnOnce(&mut SecuritySettings),
) -> admin::SecurityRevision {
    let mut record = SecuritySettings::record(cx.state);
    change(&mut record.data);
    record.data.revision += 1;
    changes.put(&record);
    admin::SecurityRevision {
        revision: record.data.revision,
    }
}
