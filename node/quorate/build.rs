//! Embeds the Git commit in release builds. Other builds omit it, so that a new commit does not relink them.

use std::process::Command;

/// Runs Git in this workspace's own repository. `--git-dir` avoids an enclosing repository into which the sources were only unpacked.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=../../.git")
        .args(arguments)
        .env("TZ", "UTC")
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn commit() -> Option<String> {
    std::env::var("PROFILE").ok().filter(|it| it == "release")?;
    for file in ["HEAD", "logs/HEAD"] {
        println!(
            "cargo::rerun-if-changed={}",
            git(&["rev-parse", "--git-path", file])?
        );
    }
    git(&[
        "log",
        "-1",
        "--no-show-signature",
        "--abbrev=8",
        "--date=format-local:%Y%m%d%H%M%S",
        "--format=%cd.%h",
    ])
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!(
        "cargo::rustc-env=QUORATE_COMMIT={}",
        commit().unwrap_or_default()
    );
}
