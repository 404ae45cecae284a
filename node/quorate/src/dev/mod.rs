//! A cluster on one machine, as child processes of this executable: its layout, its supervision and its cleanup. `commands/dev` drives these parts.

pub(crate) mod child;
pub(crate) mod cluster;
pub(crate) mod defaults;
pub(crate) mod image;
pub(crate) mod key;
pub(crate) mod layout;
pub(crate) mod report;
pub(crate) mod runtime;
pub(crate) mod sample;
