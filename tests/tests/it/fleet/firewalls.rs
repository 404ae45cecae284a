//! The installation page on three machines whose firewall has its defaults, with only the commands that `quorate doctor` prints.

use std::path::Path;

use serde_json::Value;

use super::installed::{ADDRESSES, IMAGES, SHORTHANDS, steps_around_doctor};
use crate::machines::{Machines, Shell};

/// Counts the web tasks that read their metadata.
const READ_METADATA: &str = r#"
for machine in $machines; do ssh root@$machine bash <<'END'
for id in $(docker ps -q --filter label=org.quorate.container-name=web); do
    docker exec $id sh -c 'timeout 5 wget -qO- $ECS_CONTAINER_METADATA_URI_V4/task'; echo
done
END
done | grep -c TaskARN"#;

struct Firewall {
    enable: &'static str,
    /// Closes the machine to its `awsvpc` tasks, and its balancers to others.
    close: &'static str,
    /// Opens that again with what the package ships, as the installation reference does.
    shipped: &'static str,
}

/// The fixes that `doctor` prints for the firewall, and whether one of those checks fails.
fn doctor(shell: &mut Shell, machine: &str) -> (Vec<String>, bool) {
    let printed = shell.run(&format!(
        "ssh root@{machine} quorate doctor -o json 2>/dev/null || true"
    ));
    let report: Value = serde_json::from_str(&printed).expect("doctor prints JSON");
    let findings = report["findings"].as_array().expect("a list").iter();
    let findings = Vec::from_iter(
        findings.filter(|one| one["check"] == "firewall" || one["check"] == "tasks"),
    );
    println!("{findings:#?}");
    let fixes = findings
        .iter()
        .filter_map(|one| Some(one["fix"].as_str()?.to_owned()));
    (
        fixes.collect(),
        findings.iter().any(|one| one["level"] == "FAIL"),
    )
}

fn until_status(shell: &mut Shell, condition: &str) {
    shell.run(&format!(
        "for attempt in $(seq 91); do [ $attempt != 91 ]; status=$(quorate status); if {condition} <<<$status; then break; fi; sleep 1; done"
    ));
}

fn follow_the_page_behind(firewall: &Firewall) {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let packages = std::env::var("QUORATE_FIREWALL_PACKAGES").expect("tests/run --full sets it");
    let machines = Machines::start(&["--docker"], &ADDRESSES);
    let mut shell = machines.shell(&repository.join("deploy"));
    shell.run(&format!(
        "{IMAGES}'{}/deploy/package' --binary quorate --out dist --only deb",
        repository.display()
    ));
    for machine in ADDRESSES {
        let install = "mkdir /tmp/debs && tar -C /tmp/debs -x && dpkg -i /tmp/debs/*.deb";
        shell.run(&format!(
            "tar -C '{packages}' -c . | ssh root@{machine} '{install} && {}'",
            firewall.enable
        ));
    }
    let (install, set_up) = steps_around_doctor();
    for step in &install {
        shell.follow(step);
    }
    for machine in ADDRESSES {
        let (fixes, fails) = doctor(&mut shell, machine);
        assert!(fails, "{fixes:?}");
        shell.run(&format!("ssh root@{machine} '{}'", fixes.join(" && ")));
        assert_eq!(doctor(&mut shell, machine), (Vec::new(), false));
    }
    for step in &set_up {
        shell.follow(step);
    }
    shell.run(SHORTHANDS);
    assert_eq!(shell.run(READ_METADATA), "2\n");
    shell.run("quorate network check");
    assert_eq!(doctor(&mut shell, "10.0.0.2"), (Vec::new(), false));

    shell.run(&format!("ssh root@10.0.0.2 '{}'", firewall.close));
    let checked = shell.run("! quorate network check");
    println!("{checked}");
    for hop in [
        "an awsvpc task cannot reach this machine's",
        "at 10.0.0.2:80; there, run `ufw allow 80/tcp`",
    ] {
        assert!(checked.contains(hop), "{checked}");
    }
    until_status(&mut shell, "grep -q 'A probe failed'");
    shell.run(&format!("ssh root@10.0.0.2 '{}'", firewall.shipped));
    shell.run("quorate network check");
    until_status(&mut shell, "! grep -q Degraded");
}

#[test]
fn the_example_runs_behind_ufw_after_the_commands_that_doctor_prints() {
    follow_the_page_behind(&Firewall {
        enable: "systemctl disable --now firewalld && systemctl restart docker && ufw --force enable",
        close: "ufw --force reset && ufw allow Quorate && ufw --force enable",
        shipped: "ufw allow in on qtask+ to any app QuorateTasks && ufw allow in on docker0 && ufw allow 80/tcp",
    });
}

#[test]
fn the_example_runs_behind_firewalld_after_the_commands_that_doctor_prints() {
    follow_the_page_behind(&Firewall {
        enable: "systemctl start firewalld && systemctl restart docker",
        close: "rm /etc/firewalld/zones/public.xml /etc/firewalld/zones/trusted.xml && firewall-cmd --reload && \
                firewall-cmd --permanent --add-service=quorate && firewall-cmd --reload",
        shipped: "firewall-cmd --permanent --zone=trusted --add-interface=qtask+ --add-interface=quorate0 && \
                  firewall-cmd --permanent --add-service=http && firewall-cmd --reload",
    });
}
