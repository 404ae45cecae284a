//! The commands that control access: sign-in, keys, identity providers, the CA and the audit log.

pub(crate) mod audit;
pub(crate) mod env;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod oidc;
pub(crate) mod security;
pub(crate) mod task_access;
