//! The runbook's off-site backup, drill and recovery of a site, with PostgreSQL and a web service under load. The bucket is MinIO's, with Object Lock.

use std::fs;
use std::path::Path;

use crate::machines::{Machines, Shell, steps};

pub(super) const SECTIONS: [&str; 3] =
    ["Off-site backup", "Rehearse a restore", "The site is lost"];
const MACHINES: [&str; 5] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.9"];

fn follow(shell: &mut Shell, runbook: &str, section: &str) {
    let steps = Vec::from_iter(
        steps(runbook)
            .into_iter()
            .filter(|step| step.section == section),
    );
    assert!(!steps.is_empty(), "the runbook has no section {section}");
    steps.iter().for_each(|step| shell.follow(step));
}

#[test]
fn a_drill_harms_nothing_and_an_erased_site_comes_back_with_every_row() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let runbook =
        fs::read_to_string(tests.join("../docs/how-to/runbook.md")).expect("the runbook is there");
    let runbook = runbook.replace("https://s3.example.com", "http://10.0.0.254:9000");
    let tools = std::env::var("QUORATE_IMAGE_TOOLS").expect("tests/run --full installs MinIO");
    let mut machines = Machines::start(&["--docker"], &MACHINES);
    let mut shell = machines.shell(&tests.join("../deploy"));
    shell.run(&format!(
        ". '{}'; start_bucket '{tools}/minio'",
        tests.join("clients/volumes/site.sh").display()
    ));
    shell.run(super::PREPARATIONS[0].1);
    follow(&mut shell, &runbook, "Before you start");
    shell.run("start_shop; start_load; note_rows");
    follow(&mut shell, &runbook, SECTIONS[0]);

    let untouched = "list_bucket; ssh root@10.0.0.4 docker ps -q";
    let before = shell.run(untouched);
    follow(&mut shell, &runbook, SECTIONS[1]);
    shell.run("check_rows 10.0.0.9; drill volume backup shop_data; ./quorate status --check");
    assert_eq!(
        shell.run(untouched),
        before,
        "the drill has changed the bucket or a task"
    );

    // The backup of a volume goes off-site without being asked to.
    shell.run("note_rows; ./quorate volume backup shop_data; wait_until_off_site");
    assert_eq!(
        shell.run("stop_load; cat failed"),
        "",
        "requests have failed"
    );
    for verb in ["off", "erase", "on"] {
        machines
            .0
            .switch(verb, &MACHINES)
            .expect("every machine gets a fresh disk");
    }
    shell.run("rm access-key; unset ${!AWS_@} ${!QUORATE_@}");
    follow(&mut shell, &runbook, SECTIONS[2]);
    println!(
        "{}",
        shell.run("check_rows 10.0.0.4; ./quorate backup offsite --verify")
    );
}
