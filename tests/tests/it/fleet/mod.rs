//! Packages, Compose files, rolls and managed scaling.

mod compose;
mod installed;
mod scaling;
mod upkeep;
