//! Lists the agent's containers. A container is inspected individually only when it has exited or its health has changed.

use std::collections::HashMap;

use futures::StreamExt as _;

use super::api::{
    ContainerState, ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum,
    EngineError, ListContainersOptions, ListContainersOptionsBuilder, LogsOptionsBuilder, failed,
    is_status,
};
use super::{Docker, health, labels};
use crate::clock;
use crate::faults::paused_health;
use crate::runtime::{
    Exit, Health, HealthStatus, ListedContainer, ListedState, OUT_OF_MEMORY, RuntimeError, output,
};

/// The cached result of inspecting a container.
pub(super) enum Inspected {
    /// An exit stays the same until the container is restarted.
    Ended(Exit),
    /// A listing has the health status but not the check's output, so the output is fetched when the status changes.
    Checked(Health),
}

impl Docker {
    /// Every container that an agent has created, including pause containers.
    pub(super) async fn summaries(&self) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let filters = HashMap::from([("label", vec![labels::INSTANCE])]);
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&filters)
            .build();
        let summaries = self.corrected_list(options).await;
        summaries.map_err(failed("list containers"))
    }

    /// The engine's list of containers, with the exits that it has missed.
    pub(super) async fn corrected_list(
        &self,
        options: ListContainersOptions,
    ) -> Result<Vec<ContainerSummary>, EngineError> {
        let mut summaries = self.engine.list_containers(Some(options)).await?;
        for summary in &mut summaries {
            if summary.state != Some(ContainerSummaryStateEnum::EXITED)
                && summary.state != Some(ContainerSummaryStateEnum::REMOVING)
                && let Some(id) = &summary.id
                && Box::pin(self.has_exited_unlisted(id)).await
            {
                summary.state = Some(ContainerSummaryStateEnum::EXITED);
            }
        }
        Ok(summaries)
    }

    pub(super) fn note_possible_exit(&self, id: &str) {
        *self.maybe_exited.lock().entry(id.to_owned()).or_default() += 1;
    }

    /// Whether a container has exited although the list does not say so. The engine updates its list only after it has saved the
    /// container's state. After a full disk, the list therefore keeps an earlier state, such as running or created. An inspection
    /// shows the true state.
    async fn has_exited_unlisted(&self, id: &str) -> bool {
        let Some(noted) = self.maybe_exited.lock().get(id).copied() else {
            return false;
        };
        let found = self.engine.inspect_container(id, None).await;
        let status = found.ok().and_then(|it| it.state?.status);
        let mut maybe_exited = self.maybe_exited.lock();
        // A higher count means that the container may have exited during the inspection.
        if status == Some(ContainerStateStatusEnum::RUNNING) && maybe_exited.get(id) == Some(&noted)
        {
            maybe_exited.remove(id);
        }
        status == Some(ContainerStateStatusEnum::EXITED)
    }

    pub(super) async fn describe(
        &self,
        summary: ContainerSummary,
    ) -> Result<Option<ListedContainer>, RuntimeError> {
        let listed = health::of_summary(&summary);
        let (Some(id), Some(tag)) = (summary.id, summary.labels.as_ref().and_then(labels::tag))
        else {
            return Ok(None);
        };
        let state = match summary.state {
            Some(ContainerSummaryStateEnum::CREATED) => Some(ListedState::Created),
            Some(ContainerSummaryStateEnum::EXITED | ContainerSummaryStateEnum::DEAD) => {
                self.exit(&id).await?
            }
            Some(ContainerSummaryStateEnum::REMOVING) => None,
            _ => Some(ListedState::Running),
        };
        let health = match (&state, listed) {
            (Some(ListedState::Running), Some(listed)) => Some(self.health(&id, listed).await?),
            // The list does not show the health of a paused container.
            _ if summary.state == Some(ContainerSummaryStateEnum::PAUSED) => {
                match self.inspected.lock().await.get(&id) {
                    Some(Inspected::Checked(known)) => {
                        paused_health::of(&id).or_else(|| Some(known.clone()))
                    }
                    _ => None,
                }
            }
            _ => None,
        };
        Ok(state.map(|state| ListedContainer {
            tag,
            runtime_id: id,
            state,
            health,
        }))
    }

    /// The container's health with its check output. The cache is used while its status equals `listed`.
    async fn health(&self, id: &str, listed: HealthStatus) -> Result<Health, RuntimeError> {
        if let Some(Inspected::Checked(known)) = self.inspected.lock().await.get(id)
            && known.status == listed
        {
            return Ok(known.clone());
        }
        let health = match self.engine.inspect_container(id, None).await {
            Ok(found) => health::of_state(
                &found.state.unwrap_or_default(),
                found
                    .config
                    .and_then(|it| it.healthcheck?.retries)
                    .filter(|it| *it > 0)
                    .unwrap_or(health::DEFAULT_RETRIES),
            ),
            Err(error) if is_status(&error, 404) => Health::default(),
            Err(error) => return Err(failed("inspect a container")(error)),
        };
        let inspected = Inspected::Checked(health.clone());
        self.inspected.lock().await.insert(id.to_owned(), inspected);
        Ok(health)
    }

    async fn exit(&self, id: &str) -> Result<Option<ListedState>, RuntimeError> {
        if let Some(Inspected::Ended(exit)) = self.inspected.lock().await.get(id) {
            return Ok(Some(ListedState::Exited(exit.clone())));
        }
        let state = match self.engine.inspect_container(id, None).await {
            Ok(found) => found.state.unwrap_or_default(),
            Err(error) if is_status(&error, 404) => return Ok(None),
            Err(error) => return Err(failed("inspect a container")(error)),
        };
        // It was restarted after it was listed.
        if state.running == Some(true) {
            return Ok(Some(ListedState::Running));
        }
        let mut exit = exit_of(&state);
        if let Some(reason) = self.evictions.take_reason(id) {
            exit.reason = reason;
        }
        if output::is_wanted(&exit) {
            exit.last_output = self.last_output(id).await;
        }
        let inspected = Inspected::Ended(exit.clone());
        self.inspected.lock().await.insert(id.to_owned(), inspected);
        Ok(Some(ListedState::Exited(exit)))
    }

    /// The container's last output. Errors are ignored, because reporting the exit matters more.
    async fn last_output(&self, id: &str) -> String {
        let options = LogsOptionsBuilder::default()
            .stdout(true)
            .stderr(true)
            .tail(&output::LINES_MAX.to_string())
            .build();
        let mut printed = Vec::new();
        let mut parts = Box::pin(self.engine.logs(id, Some(options)));
        while let Some(Ok(part)) = parts.next().await {
            printed.extend_from_slice(&part.into_bytes());
        }
        output::tail(&printed)
    }
}

fn exit_of(state: &ContainerState) -> Exit {
    let reason = match state.error.as_deref() {
        _ if state.oom_killed == Some(true) => OUT_OF_MEMORY.to_owned(),
        Some(error) if !error.is_empty() => format!("DockerStateError: {error}"),
        _ => String::new(),
    };
    let ms = |time: &Option<String>| {
        Some(
            time.as_deref()?
                .parse::<jiff::Timestamp>()
                .ok()?
                .as_millisecond(),
        )
    };
    Exit {
        code: state.exit_code.and_then(|code| i32::try_from(code).ok()),
        reason,
        never_started: false,
        started_ms: ms(&state.started_at),
        at_ms: ms(&state.finished_at).unwrap_or_else(clock::wall_ms),
        last_output: String::new(),
    }
}
