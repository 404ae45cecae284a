//! Shell completions and man pages, generated from the command line's definition.

use std::path::Path;

use clap::Command;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::render::print;

pub(crate) fn completion(shell: Shell, mut command: Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "quorate", &mut script);
    print(&String::from_utf8_lossy(&script))
}

pub(crate) fn pages(directory: &Path, command: Command) -> Result<(), Failure> {
    std::fs::create_dir_all(directory)?;
    Ok(clap_mangen::generate_to(command, directory)?)
}
