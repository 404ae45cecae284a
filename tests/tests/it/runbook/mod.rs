//! Runs the runbook's commands verbatim and in order, on machines with systemd. A running task must stay undisturbed throughout.

mod machine_changes;
mod site_loss;

use std::fs;
use std::path::Path;

use crate::machines::{Machines, steps};

/// The machine addresses that the runbook assumes.
const MACHINES: [&str; 5] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"];
/// What has to happen before a section applies: three nodes are set up from the tarball, and later all but the first lose their disks.
const PREPARATIONS: [(&str, &str); 2] = [(
    "Before you start",
    r#"for node in 10.0.0.1 10.0.0.2 10.0.0.3; do tar c quorate deploy | ssh root@$node "tar x && deploy/install server"; done
    printed=$(ssh root@10.0.0.1 quorate init --api 10.0.0.1:6570 --peer 10.0.0.1:6571 --health 10.0.0.1:6572)
    for node in 10.0.0.2 10.0.0.3; do
        ssh root@$node "$(echo "$printed" | grep '^quorate join .*\.node\.') --api $node:6570 --peer $node:6571 --health $node:6572"
    done"#,
), (
    "Lost quorum",
    "for node in 10.0.0.2 10.0.0.3 10.0.0.5; do
        ssh root@$node 'systemctl kill --signal KILL quorate-server; systemctl disable --now quorate-server; rm -rf /var/lib/quorate/server'
    done",
)];

#[test]
fn every_command_of_the_runbook_does_what_stands_below_it() {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    let text =
        fs::read_to_string(deploy.join("../docs/how-to/runbook.md")).expect("the runbook is there");
    let mut steps = steps(&text);
    // These machines have no Docker, so `volume_backups`, `site_loss` and `machine_changes` run those sections.
    steps.retain(|step| {
        step.section != "A database's machine is lost"
            && step.section != machine_changes::SECTION
            && !site_loss::SECTIONS.contains(&step.section.as_str())
    });
    assert!(steps.len() > 5, "the runbook has commands");
    let mut machines = Machines::start(&[], &MACHINES);
    let mut shell = machines.shell(&deploy);
    let (mut task, mut section) = (String::new(), "");
    for step in &steps {
        if section != step.section {
            section = &step.section;
            let before = PREPARATIONS.iter().filter(|(name, _)| *name == section);
            before.for_each(|(_, commands)| drop(shell.run(commands)));
            if section == "All nodes are lost" {
                for verb in ["off", "erase", "on"] {
                    machines
                        .0
                        .switch(verb, &MACHINES[..1])
                        .expect("the last node gets a fresh disk");
                }
            }
        }
        shell.follow(step);
        let now = shell.run("ssh root@10.0.0.4 pgrep -f [s]ample-app || true");
        assert!(
            task.is_empty() || now == task,
            "the task was touched by {}",
            step.commands
        );
        task = now;
    }
    assert!(!task.is_empty(), "no task was run");
    shell.run("ssh root@10.0.0.1 systemctl is-enabled quorate-server");
}
