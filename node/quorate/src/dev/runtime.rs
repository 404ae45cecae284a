//! Chooses the container runtime for the agents of `quorate dev`, and removes their containers on exit.
//!
//! `docker` and `process` are used as given. `auto` takes Docker if an engine answers and accepts the sample's image, which is built from this
//! executable and its loaded libraries; otherwise it runs only the sample, as a process, and prints the reason.

use std::path::Path;

use quorate_agent::{Config, RuntimeChoice};

use super::image;
use super::layout::Layout;
use super::sample;
use crate::failure::Failure;

/// The runtime that was chosen, and why.
pub(crate) struct Chosen {
    is_docker: bool,
    pub(crate) why: String,
    /// Whether the sample's image was imported, and so must be removed on exit.
    has_image: bool,
}

impl Chosen {
    /// The value for an agent's `--runtime`.
    pub(crate) fn name(&self) -> &'static str {
        if self.is_docker { "docker" } else { "process" }
    }
}

/// Chooses the runtime. With Docker and `with_sample`, also imports the sample's image.
pub(crate) async fn choose(
    wanted: RuntimeChoice,
    program: &Path,
    with_sample: bool,
) -> Result<Chosen, Failure> {
    let processes = |why: String| Chosen {
        is_docker: false,
        why,
        has_image: false,
    };
    if wanted == RuntimeChoice::Process {
        return Ok(processes(
            "selected with --runtime; commands run directly on this machine".to_owned(),
        ));
    }
    match prepare_docker(program, with_sample).await {
        Ok(version) => Ok(Chosen {
            is_docker: true,
            why: format!("Docker engine {version} answers"),
            has_image: with_sample,
        }),
        Err(failure) if wanted == RuntimeChoice::Auto => Ok(processes(format!(
            "only for the sample application; --runtime process allows other commands. Docker is not available: {failure}"
        ))),
        Err(failure) => Err(failure.next("start a Docker engine, or use --runtime process")),
    }
}

/// Returns the engine's version.
async fn prepare_docker(program: &Path, with_sample: bool) -> Result<String, Failure> {
    let version = quorate_agent::engine_version(&Config::default())
        .await
        .map_err(agent_failure)?;
    if with_sample {
        make_image(program).await?;
    }
    Ok(version)
}

async fn make_image(program: &Path) -> Result<(), Failure> {
    let tar = image::of(program)?;
    let changes = image::changes(sample::CONTAINER_PORT);
    quorate_agent::import_image(&Config::default(), sample::IMAGE, &changes, tar)
        .await
        .map_err(agent_failure)
}

/// Kills and removes whatever the stopped agents left behind, and then removes the sample's image.
pub(crate) async fn clear(chosen: &Chosen, layout: &Layout) -> Result<(), Failure> {
    let runtime = if chosen.is_docker {
        RuntimeChoice::Docker
    } else {
        RuntimeChoice::Process
    };
    for agent in &layout.agents {
        let config = Config {
            runtime,
            data_dir: agent.data_dir.clone(),
            ..Config::default()
        };
        quorate_agent::clean(&config).await.map_err(agent_failure)?;
    }
    if chosen.has_image {
        quorate_agent::remove_image(&Config::default(), sample::IMAGE)
            .await
            .map_err(agent_failure)?;
    }
    Ok(())
}

fn agent_failure(error: quorate_agent::AgentError) -> Failure {
    Failure::with_code(error.exit_code(), "runtime").because(error)
}
