//! The invariants that real runs are checked against, with the descriptions that reports show.

use super::{
    Answers, Assignment, Bounds, Convergence, DuplicateStart, Durability, Election, Idempotency,
    Invariant, Linear, Registers, Replicas, Resources, Revisions, Status, Tokens,
};

/// An invariant's name, description and constructor.
pub struct Row {
    /// The invariant's number and short name. The simulation uses the same numbers. The names appear in reports and must stay stable.
    pub name: &'static str,
    /// The property that must hold.
    pub says: &'static str,
    /// The cases that are deliberately not checked.
    pub leaves_out: &'static str,
    /// Creates the invariant from a seed, which is used for sampling.
    pub make: fn(u64) -> Box<dyn Invariant>,
}

macro_rules! rows {
    ($($name:literal, $make:expr, $says:literal, $leaves_out:literal;)*) => {
        /// All invariants that are checked in a real run.
        pub const TABLE: &[Row] = &[$(Row {
            name: $name,
            says: $says,
            leaves_out: $leaves_out,
            make: |seed| {
                let make: fn(u64) -> _ = $make;
                Box::new(make(seed))
            },
        },)*];
    };
}

rows! {
    "I1 durability", |_| Durability::default(),
    "A resource that was returned to a client is never reported missing at the same log index or a later one",
    "STOPPED tasks, which expire after an hour or after a clock jump";

    "I2 answers", |_| Answers::default(),
    "No node returns state that is older than what any client had seen before the request was sent",
    "Error responses, which have no log index";

    "I2 values", |_| Registers::default(),
    "A read of a tag, or of a service's desired count and task definition, returns the last value written",
    "Tags that the test clients did not write";

    "I2 search", Linear::new,
    "The calls on each resource are linearizable: each takes effect between its request and its response",
    "Parts of the history beyond a sample of 2,000 windows, and windows with too many orders to try";

    "I3 election", |_| Election::default(),
    "Each term has at most one leader, a node's term never decreases, and a new leader has every committed entry",
    "Violations that are visible only in the leader's replication progress";

    "I5 assignment", |_| Assignment::default(),
    "A task is assigned to one instance once, and its containers start only on that instance",
    "Tasks that were never observed";

    "I6 twins", |_| DuplicateStart::default(),
    "Each container of a task is created only once",
    "Containers that started and were removed between two polls of a host";

    "I7 rest", |_| Convergence::default(),
    "After the faults end, services reach their desired count, no task is stuck, agents are connected, and hosts run exactly the listed tasks",
    "Runs that ended before the cluster converged";

    "I8 status", |_| Status::default(),
    "A task's status never moves backwards, and all responses at one log index agree on it",
    "Which of the eight statuses a task passes through";

    "I10 bounds", |_| Bounds::default(),
    "While no fault is active, a deployment respects minimumHealthyPercent and maximumPercent",
    "Periods with active faults, which the simulation checks";

    "I11 resources", |_| Resources,
    "No instance is overcommitted, and a host port belongs to one task at a time",
    "The exact sum of the tasks' reservations, which the simulation checks";

    "I12 replicas", |_| Replicas::default(),
    "Nodes that applied the same entries have the same state",
    "Log indexes at which fewer than two nodes reported a digest";

    "I15 tokens", |_| Tokens::default(),
    "Reusing a client token returns the same tasks, or a conflict if the parameters differ",
    "Tokens older than a day, which have expired";

    "I15 wishes", |_| Idempotency::default(),
    "A retried request takes effect only once",
    "Tasks that were never observed";

    "I16 revisions", |_| Revisions::default(),
    "The revision numbers of a family increase with each registration and are never reused",
    "Gaps in the numbers, which calls without a response can leave";
}
