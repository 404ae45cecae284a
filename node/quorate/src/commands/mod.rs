//! The commands, in the groups of `quorate --help`. Each module parses its arguments, calls the cluster, and prints the result.

pub(crate) mod compose;
pub(crate) mod daemons;
pub(crate) mod identity;
pub(crate) mod inspect;
pub(crate) mod machines;
pub(crate) mod manual;
pub(crate) mod nodes;
pub(crate) mod start;
pub(crate) mod workloads;

use clap::Args;

use crate::access::Access;
use crate::render::Format;

/// The flags of every command that asks the cluster something.
#[derive(Args, Clone, Debug)]
pub(crate) struct ClientArgs {
    #[command(flatten)]
    pub(crate) access: Access,
    /// Output format
    #[arg(long, short, global = true, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// Parses `NAME=VALUE`. The value may contain `=`.
fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_split_at_its_first_equals_sign() {
        assert_eq!(pair("zone=a=b"), Ok(("zone".to_owned(), "a=b".to_owned())));
        assert!(pair("zone").is_err());
    }
}
