//! What there is to choose from: ready experiments, and actions for one's own.

use clap::Args;
use quorate_chaos::application;
use quorate_chaos::experiment::{ACTIONS, read};
use quorate_chaos::library::{READY, Ready};

use super::Failure;

#[derive(Debug, Args)]
pub(super) struct Experiments {
    /// Print the file of this one, as a start for your own
    name: Option<String>,
}

pub(super) fn experiments(arguments: &Experiments) -> Result<(), Failure> {
    let Some(name) = &arguments.name else {
        for ready in READY {
            let experiment = read(ready.name, ready.text)
                .map_err(|problems| Failure::Usage(problems.to_string()))?;
            tell!("{:<20}{}", ready.name, experiment.description);
        }
        tell!("{:<20}{}", application::NAME, application::DESCRIPTION);
        return Ok(());
    };
    if name == application::NAME {
        return Err(Failure::Usage(format!(
            "{name} is built in and has no file"
        )));
    }
    let unknown = || {
        Failure::Usage(format!(
            "there is no ready experiment {name}; `quorate-chaos experiments` lists them"
        ))
    };
    tell!(
        "{}",
        Ready::named(name).ok_or_else(unknown)?.text.trim_end()
    );
    Ok(())
}

pub(super) fn actions() {
    for action in ACTIONS {
        tell!("{:<40}{}", action.id, action.does);
        if !action.parameters.is_empty() {
            tell!("{:<40}  {}", "", action.parameters.join(", "));
        }
    }
}
