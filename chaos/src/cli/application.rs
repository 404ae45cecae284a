//! `run application`.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_chaos::application::{self, NAME, PROGRAMS};

use super::Failure;
use super::experiment::{Place, listen};

pub(super) fn run(place: &Place) -> Result<(), Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::Usage(format!(
            "{NAME} starts machines, which only root can do"
        )));
    }
    let missing = PROGRAMS
        .iter()
        .filter(|(path, _)| !Path::new(path).exists());
    let missing: Vec<&str> = missing.map(|(_, package)| *package).collect();
    if !missing.is_empty() {
        return Err(Failure::Usage(format!(
            "{NAME} needs more programs: apt install {}",
            missing.join(" ")
        )));
    }
    let (binary, out) = (
        super::binary(place.binary.clone())?,
        place.folder(&format!("chaos-{NAME}")),
    );
    let unwritable = |error: io::Error| Failure::Usage(format!("{}: {error}", out.display()));
    fs::create_dir_all(&out).map_err(unwritable)?;
    let file = out.join("verdict.json");
    if file.exists() {
        return Err(Failure::Usage(format!(
            "{} has a run already; name another folder by --out, or remove it",
            out.display()
        )));
    }
    tell!("the verdict and the logs will be in {}", out.display());
    let verdict = application::run(&binary, &out, &listen()?, |phase| tell!("{phase}"));
    let verdict = verdict.map_err(|error| match error.kind() {
        ErrorKind::Interrupted => Failure::Interrupted("interrupted".to_owned()),
        _ => Failure::NotServing(format!("the application could not be set up: {error}")),
    })?;
    fs::write(file, format!("{:#}\n", serde_json::json!(verdict))).map_err(unwritable)?;
    tell!("\n{verdict}");
    let first = verdict.findings().next();
    first.map_or(Ok(()), |finding| Err(Failure::Broken(finding)))
}
