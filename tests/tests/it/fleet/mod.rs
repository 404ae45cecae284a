//! Packages, Compose files, rolls and managed scaling.

mod compose;
mod firewalls;
mod installed;
mod scaling;
mod upkeep;
