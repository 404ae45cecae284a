//! `quorate-chaos experiments` and `actions`: list the built-in experiments and the actions that experiment files can use.

use clap::Args;
use quorate_chaos::application;
use quorate_chaos::experiment::{ACTIONS, read};
use quorate_chaos::library::{BUILT_IN, BuiltIn};

use super::Failure;

#[derive(Debug, Args)]
pub(super) struct Experiments {
    /// Print this experiment's file, which you can use as a template
    name: Option<String>,
}

pub(super) fn experiments(arguments: &Experiments) -> Result<(), Failure> {
    let Some(name) = &arguments.name else {
        for ready in BUILT_IN {
            let experiment = read(ready.name, ready.text)
                .map_err(|problems| Failure::Usage(problems.to_string()))?;
            print_line!("{:<20}{}", ready.name, experiment.description);
        }
        print_line!("{:<20}{}", application::NAME, application::DESCRIPTION);
        return Ok(());
    };
    if name == application::NAME {
        return Err(Failure::Usage(format!(
            "the {name} experiment is implemented in code and has no file to print"
        )));
    }
    let unknown = || {
        Failure::Usage(format!(
            "there is no built-in experiment {name}; `quorate-chaos experiments` lists them"
        ))
    };
    print_line!(
        "{}",
        BuiltIn::named(name).ok_or_else(unknown)?.text.trim_end()
    );
    Ok(())
}

pub(super) fn actions() {
    for action in ACTIONS {
        print_line!("{:<40}{}", action.id, action.does);
        if !action.parameters.is_empty() {
            print_line!("{:<40}  {}", "", action.parameters.join(", "));
        }
    }
}
