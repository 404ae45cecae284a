//! Runs the commands of a page of the docs, in a shell beside the machines of `tests/machines`.
//!
//! A `sh` block is a step, and a `text` block after it lists lines that the step must print. A step does what a person would do:
//!
//! - After the comment `# On 10.0.0.2 and 10.0.0.3`, the block runs as root on each machine that the comment names.
//! - With a comment that starts with `# Repeat`, the block runs until it succeeds and prints the expected lines.
//! - `NODE_TOKEN` and `AGENT_TOKEN` stand for the tokens in the last `quorate join` lines that were printed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_chaos::application;
use quorate_tests::harness::quorate_binary;

/// Ends what a step prints.
const END: &str = "--- end of step";
/// Printed when an attempt at a repeated step fails.
const FAILED: &str = "--- the attempt failed";

/// How long a step with a `# Repeat` comment may take to print the expected lines.
const REPEAT_LIMIT: Duration = Duration::from_mins(4);

/// The commands of one code block, and the output that the page shows for them.
#[derive(Default)]
pub(crate) struct Step {
    pub(crate) section: String,
    pub(crate) commands: String,
    shows: Vec<String>,
}

/// The fenced blocks of a text: `sh` is run, `text` stands below what prints it.
pub(crate) fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let (mut section, mut block) = ("", "");
    for line in text.lines() {
        if block.is_empty() {
            section = line.strip_prefix("## ").unwrap_or(section);
        }
        match (line.strip_prefix("```"), steps.last_mut()) {
            (Some(language), _) => {
                block = language;
                if language == "sh" {
                    steps.push(Step {
                        section: section.to_owned(),
                        ..Step::default()
                    });
                }
            }
            (None, Some(step)) if block == "sh" => step.commands += &format!("{line}\n"),
            (None, Some(step)) if block == "text" => step.shows.push(line.to_owned()),
            (None, _) => {}
        }
    }
    steps
}

/// Wraps a block that has an `# On ADDRESS` comment in one `ssh` command for each address.
/// Exported variables carry over to the next block on that machine, as in a terminal that stays open.
fn on_named_machines(commands: &str) -> String {
    let comment = commands.lines().find(|it| it.starts_with("# On "));
    let addresses = Vec::from_iter(
        comment
            .unwrap_or_default()
            .split([' ', ',', ':'])
            .map(|word| word.trim_end_matches('.'))
            .filter(|word| word.parse::<std::net::Ipv4Addr>().is_ok()),
    );
    if addresses.is_empty() {
        return commands.to_owned();
    }
    format!(
        "for target in {}; do ssh root@$target bash -eo pipefail <<'END_OF_BLOCK'\n\
         [ ! -e /run/step-variables ] || . /run/step-variables\n\
         {{\n{commands}}} </dev/null\n\
         export -p >/run/step-variables\n\
         END_OF_BLOCK\ndone",
        addresses.join(" ")
    )
}

/// Whether a line was printed, but for what `...` stands for and for the width of columns.
fn shows(printed: &str, wanted: &str) -> bool {
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    printed.lines().map(words).any(|line| {
        let mut rest = line.as_str();
        wanted.split("...").all(|part| {
            let part = words(part);
            match rest.split_once(&part) {
                Some((_, behind)) => rest = behind,
                None => return false,
            }
            true
        })
    })
}

/// Machines, with a shell beside them.
pub(crate) struct Machines(pub(crate) application::Machines);

impl Machines {
    pub(crate) fn start(flags: &[&str], addresses: &[&str]) -> Self {
        Self(application::Machines::start(flags, addresses).expect("the machines start"))
    }

    /// A shell in the network of the machines, in the folder of a release, with the AWS CLI and a way to be root on each of them.
    pub(crate) fn shell(&self, deploy: &Path) -> Shell {
        let folder = self.0.folder();
        let (release, programs) = (folder.join("release"), folder.join("bin"));
        fs::create_dir(&release).expect("the folder is ours");
        fs::create_dir(&programs).expect("the folder is ours");
        copy(deploy, &release.join("deploy"));
        // A build for tests carries its symbols, which would be copied to every machine.
        let mut strip = Command::new("strip");
        strip
            .arg("--strip-debug")
            .arg(quorate_binary())
            .arg("-o")
            .arg(release.join("quorate"));
        assert!(strip.status().expect("strip comes with cc").success());
        if let Some(aws) = std::env::var_os("QUORATE_AWS") {
            symlink(aws, programs.join("aws")).expect("the folder is ours");
        }
        write_script(&programs.join("ssh"), &ssh_script(folder));
        write_script(&programs.join("scp"), SCP_SCRIPT);

        let first = fs::read_to_string(folder.join("network")).expect("the machine runs");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", first.trim(), "bash"]);
        command.current_dir(&release).env_clear();
        command
            .env("PATH", format!("{}:{path}", programs.display()))
            .env("HOME", folder);
        // `deploy/package` runs cargo, whose files are in the real home directory.
        let home = std::env::home_dir().unwrap_or_default();
        for (name, usual) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
            command.env(
                name,
                std::env::var_os(name).unwrap_or_else(|| home.join(usual).into()),
            );
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("nsenter is there");
        let mut typed = process.stdin.take().expect("it is piped");
        writeln!(typed, "set -euo pipefail; exec 2>&1").expect("the shell runs");
        Shell {
            step: folder.join("step"),
            tokens: BTreeMap::new(),
            typed,
            printed: BufReader::new(process.stdout.take().expect("it is piped")),
            process,
        }
    }
}

/// Stands in for `scp FILE root@MACHINE:FILE`.
const SCP_SCRIPT: &str = r#"#!/bin/sh
ssh "${2%%:*}" "cat >${2#*:} && chmod $(stat -c %a "$1") ${2#*:}" <"$1"
"#;

/// Returns a script that stands in for `ssh root@MACHINE COMMAND`.
fn ssh_script(folder: &Path) -> String {
    format!(
        "#!/bin/sh\nmachine=$(cat {}/\"${{1#root@}}\")\nshift\n\
         exec nsenter --all --root --wdns=/root --target \"$machine\" env -i HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -c \"$*\"\n",
        folder.display()
    )
}

fn write_script(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt as _;
    fs::write(path, text).expect("the folder is ours");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the file is ours");
}

fn copy(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(from).arg(to);
    assert!(copy.status().expect("cp is there").success());
}

/// A shell at which one types.
pub(crate) struct Shell {
    process: Child,
    /// What is typed lies here, so that no command takes the next one for its input.
    step: PathBuf,
    /// The last join tokens that were printed, by their placeholder in the pages.
    tokens: BTreeMap<&'static str, String>,
    typed: ChildStdin,
    printed: BufReader<ChildStdout>,
}

impl Shell {
    /// Runs a step, and checks that it prints what its page shows.
    pub(crate) fn follow(&mut self, step: &Step) {
        let mut commands = step.commands.clone();
        for (placeholder, token) in &self.tokens {
            commands = commands.replace(placeholder, token);
        }
        commands = on_named_machines(&commands);
        let repeats = commands.contains("# Repeat");
        if repeats {
            commands = format!("{{\n{commands}\n}} || echo '{FAILED}'");
        }
        let deadline = Instant::now() + REPEAT_LIMIT;
        loop {
            let printed = self.run(&commands);
            let missing = step.shows.iter().find(|line| !shows(&printed, line));
            if missing.is_none() && !printed.contains(FAILED) {
                return self.remember_tokens(&printed);
            }
            assert!(
                repeats && Instant::now() < deadline,
                "{missing:?} is missing after {}\n{printed}",
                step.commands
            );
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn remember_tokens(&mut self, printed: &str) {
        for token in printed
            .lines()
            .filter_map(|it| it.strip_prefix("quorate join "))
        {
            let placeholder = if token.contains(".node.") {
                "NODE_TOKEN"
            } else {
                "AGENT_TOKEN"
            };
            self.tokens.insert(placeholder, token.to_owned());
        }
    }

    /// What the commands print. They have to succeed, each of them.
    pub(crate) fn run(&mut self, commands: &str) -> String {
        // The output of a test that times out then ends with the step that hung.
        println!("$ {commands}");
        fs::write(&self.step, commands).expect("the folder is ours");
        let step = self.step.display();
        writeln!(self.typed, ". {step} </dev/null; echo '{END}'").expect("the shell runs");
        let mut all = String::new();
        loop {
            let mut line = String::new();
            let length = self
                .printed
                .read_line(&mut line)
                .expect("the shell prints text");
            assert!(length > 0, "the shell ended at\n{commands}{all}");
            if line.starts_with(END) {
                return all;
            }
            all += &line;
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
