//! RehearseUpgrade exists only in the build that tests upgrades. It writes the command that the build's extra state version adds.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_services_base::context::{Context, Intent, Outcome, json_body};

pub(super) fn ask(_: &Context<'_>, _: Input) -> Result<Intent, Exception> {
    Ok(Intent::Change(Command::Rehearse))
}

pub(super) fn answer(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(json_body(&quorate_resources::Empty {}))
}
