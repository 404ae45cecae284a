//! `quorate-chaos run application`: checks the prerequisites, runs the experiment and prints its verdict.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_chaos::application::{self, NAME, PROGRAMS};

use super::Failure;
use super::experiment::{RunPaths, listen};

pub(super) fn run(paths: &RunPaths) -> Result<(), Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::Usage(format!(
            "the {NAME} experiment needs root to start its machines; run it with sudo"
        )));
    }
    let missing = PROGRAMS
        .iter()
        .filter(|(path, _)| !Path::new(path).exists());
    let missing: Vec<&str> = missing.map(|(_, package)| *package).collect();
    if !missing.is_empty() {
        return Err(Failure::Usage(format!(
            "the {NAME} experiment needs packages that are not installed; run: apt install {}",
            missing.join(" ")
        )));
    }
    let (binary, out) = (
        super::binary(paths.binary.clone())?,
        paths.folder(&format!("chaos-{NAME}")),
    );
    let unwritable = |error: io::Error| Failure::Usage(format!("{}: {error}", out.display()));
    fs::create_dir_all(&out).map_err(unwritable)?;
    let file = out.join("verdict.json");
    if file.exists() {
        return Err(Failure::Usage(format!(
            "{} already contains a run; remove it, or choose another directory with --out",
            out.display()
        )));
    }
    print_line!("Writing the verdict and the logs to {}", out.display());
    let verdict = application::run(&binary, &out, &listen()?, |phase| print_line!("{phase}"));
    let verdict = verdict.map_err(|error| match error.kind() {
        ErrorKind::Interrupted => Failure::Interrupted("interrupted".to_owned()),
        _ => Failure::NotServing(format!("the application could not be set up: {error}")),
    })?;
    fs::write(file, format!("{:#}\n", serde_json::json!(verdict))).map_err(unwritable)?;
    print_line!("\n{verdict}");
    let first = verdict.findings().next();
    first.map_or(Ok(()), |finding| Err(Failure::Broken(finding)))
}
