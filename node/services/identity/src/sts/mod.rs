//! AWS STS: the identity of the caller, and temporary credentials.

mod assume_role;
pub mod guard;
mod identity;
mod session;
pub mod token;
mod types;
pub mod web_identity;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{Handler, Operation, ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::session::{Session, secret as session_secret};

const NAME: &str = "sts";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: assume_role::needs,
    operations: &[
        operation!(NAME, read, "AssumeRole", "{RoleArn}", assume_role::assume_role).audited(true),
        Operation::new(NAME, || &SERVICE, "AssumeRoleWithWebIdentity", "{RoleArn}", Handler::WebIdentity).audited(true),
        operation!(NAME, local, "GetCallerIdentity", "*", identity::get),
    ],
};
