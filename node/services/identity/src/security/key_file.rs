//! Rotates the key file in two steps: the new key is sent to every node, and then a replicated change makes it the current key.
//!
//! The key travels only over the nodes' TLS connections. It never enters the Raft log, where anyone with the old key file could read it.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::State;
use quorate_core::members::Members;
use quorate_core::table::RowKey;
use quorate_operations::admin;
use quorate_operations::admin::DistributeKeyFile;
use quorate_operations::admin::UseKey;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_services_base::context::{Context, Intent, json_body};
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::records::Record;
use quorate_services_base::typed;

use super::SecuritySettings;
use super::operations::{change, check_all_up};

/// DistributeKeyFile: gives every node this node's keys, and a new one if that is asked for.
pub async fn distribute(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    input: Input,
) -> Result<Bytes, Exception> {
    let request: DistributeKeyFile = input.read()?;
    if !SecuritySettings::of(cx.state).is_closed {
        return Err(Exception::invalid_parameter(
            "Only a closed cluster can rotate its key file. See: quorate secure",
        ));
    }
    // Send the existing keys first. If a node is down, the call then fails before the other nodes have stored an unused key.
    send_to_all(nodes, cx.keychain.text()).await?;
    let mut fingerprint = cx.keychain.current_fingerprint();
    if request.adds_key {
        let (text, new) = cx.keychain.text_with_new_key().ok_or_else(|| {
            Exception::invalid_parameter("The key file has reached the maximum number of keys, so it cannot be rotated again.")
        })?;
        send_to_all(nodes, text).await?;
        fingerprint = new;
    }
    Ok(json_body(&admin::DistributedKey { fingerprint }))
}

async fn send_to_all(nodes: &dyn Monitoring, keys: String) -> Result<(), Exception> {
    let asked = nodes.ask_all(Ask::AddKeys(keys)).await;
    let missing: Vec<_> = asked.missing.iter().map(ToString::to_string).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(Exception::invalid_parameter(format!(
        "These nodes are down, or cannot write their key file: {}. A rotation needs every node.",
        missing.join(", ")
    )))
}

/// UseKey: makes a key that `DistributeKeyFile` returned the current key. Idempotent.
pub fn use_key(cx: &Context<'_>, members: &Members, input: Input) -> Result<Intent, Exception> {
    typed::write(cx, input, |cx, UseKey { fingerprint }, changes| {
        check_all_up(members)?;
        let settings = SecuritySettings::of(cx.state);
        if settings
            .keys
            .last()
            .is_some_and(|(key, _)| *key == fingerprint)
        {
            return Ok(admin::SecurityRevision {
                revision: settings.revision,
            });
        }
        let was_used = fingerprint == cx.keychain.fingerprint()
            || settings.keys.iter().any(|(key, _)| *key == fingerprint);
        if was_used || !cx.keychain.has(&fingerprint) {
            return Err(Exception::invalid_parameter(
                "The fingerprint does not match a new key in the key file.",
            ));
        }
        for row in cx.state.table().resources(State::ROTATED_KEY, "") {
            changes.delete_key(row.key.clone());
        }
        changes.put(&Record::with_key(
            RowKey::new(State::ROTATED_KEY, &fingerprint),
            quorate_resources::Empty {},
        ));
        Ok(change(cx, changes, |settings| {
            settings.keys.push((fingerprint, cx.now));
        }))
    })
}
