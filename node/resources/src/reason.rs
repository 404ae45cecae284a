//! Codes that say why something failed, so that no program has to match on a message for people.

named_enum! {
    /// Why a call was refused, where the name of AWS's exception does not say it. An error's JSON has it as [`ErrorReason::MEMBER`].
    ErrorReason {
        /// A resource that the call names does not exist.
        NotFound = "NotFound",
        /// The task definition that a task or a service is to run does not exist.
        DefinitionNotFound = "DefinitionNotFound",
        /// A service of that name exists, with other settings.
        ServiceExists = "ServiceExists",
        /// The service cannot be deleted, because its desired count is above 0.
        ServiceHasTasks = "ServiceHasTasks",
        /// The network mode `awsvpc` needs a network configuration.
        NetworkMissing = "NetworkMissing",
        /// The repository of a task's image was deleted. Only agents get this code.
        RepositoryDeleted = "RepositoryDeleted",
        /// The node is shutting down.
        ShuttingDown = "ShuttingDown",
        /// The cluster has had no leader for a while. The message says what to do.
        Leaderless = "Leaderless",
    }
}

impl ErrorReason {
    /// The member of an error's JSON that has the code.
    pub const MEMBER: &str = "quorateReason";
}

named_enum! {
    /// Why a task or a container stopped. ECS has no member for this, so as in ECS the code is the start of the reason's text.
    StoppedReason {
        /// The kernel killed the container at its memory limit.
        OutOfMemory = "OutOfMemoryError:",
        /// The agent killed the container to protect its machine.
        Evicted = "EvictionError:",
        /// The task failed the health checks of its containers.
        Unhealthy = "Task failed container health checks",
        /// The task failed the health checks of a target group.
        UnhealthyTarget = "Task failed ELB health checks",
    }
}

impl StoppedReason {
    /// The code of a task's `stoppedReason` or a container's `reason`, if it has one.
    #[must_use]
    pub fn of(reason: &str) -> Option<Self> {
        let all = [
            Self::OutOfMemory,
            Self::Evicted,
            Self::Unhealthy,
            Self::UnhealthyTarget,
        ];
        all.into_iter()
            .find(|code| reason.starts_with(code.as_str()))
    }

    /// Whether `reason` has this code.
    #[must_use]
    pub fn is_in(self, reason: &str) -> bool {
        Self::of(reason) == Some(self)
    }

    /// Whether `reason` is that of a task which was stopped for a failed health check.
    #[must_use]
    pub fn is_unhealthy(reason: &str) -> bool {
        matches!(
            Self::of(reason),
            Some(Self::Unhealthy | Self::UnhealthyTarget)
        )
    }
}
