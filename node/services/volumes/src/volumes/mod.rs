//! Backups, restores and moves of sticky volumes. Each is a job: a row with a list of phases, which the controller `volume_jobs` goes through and
//! whose steps agents carry out. A volume has one job at a time.

mod choice;
pub mod condition;
pub mod describe;
pub mod destinations;
pub mod listing;
pub mod off_site;
pub mod operations;
pub mod ownership;
pub mod policy;
pub mod repository;
pub mod retention;
pub mod rows;
pub mod start;
pub mod steps;
pub mod users;
