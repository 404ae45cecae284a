//! The package on three fresh machines, as the installation page has it; then a roll under load, an upgrade and a removal.

mod teams;

use std::fs;
use std::path::Path;

use crate::machines::{Machines, Shell, Step, steps};

pub(super) const ADDRESSES: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
/// Defines `$machines`, and a `quorate` function that runs the CLI on the first node as the administrator.
pub(super) const SHORTHANDS: &str = r#"
machines="10.0.0.1 10.0.0.2 10.0.0.3"
quorate() { ssh root@10.0.0.1 ". /var/lib/quorate/server/first-access-key && quorate $*"; }
"#;
/// There is no registry, so the example's images are made of Debian's programs.
pub(super) const IMAGES: &str = r#"
mkdir -p busybox/bin redis/data
cp /bin/busybox busybox/bin && for name in $(busybox --list | grep -vx busybox); do ln -s busybox busybox/bin/$name; done
for file in /usr/bin/redis-{server,cli} $(ldd /usr/bin/redis-{server,cli} | grep -o '/[^ ]*\.so[^ ]*'); do install -D $file redis$file; done
for image in busybox redis; do for machine in 1 2 3; do tar -C $image -c . | ssh root@10.0.0.$machine docker import - $image; done; done
"#;
/// Builds two versions of the package.
const PREPARE: &str = r#"
$REPOSITORY/deploy/package --binary quorate --out dist --version 1
$REPOSITORY/deploy/package --binary quorate --out newer --version 2 --only deb
(cd dist && sha256sum --check SHA256SUMS)
mkdir unpacked && tar -C unpacked -xf dist/*.tar.gz && unpacked/*/quorate --version
rm quorate
"#;
/// Every machine's balancer is asked in turn until `done` exists.
const LOAD: &str = "
(while [ ! -e done ]; do for machine in $machines; do curl -s -m 10 -o /dev/null -w '%{http_code}\\n' http://$machine/ || true; done; done >answers) &";
/// Kills `up` while a one-off task runs.
const INTERRUPT_UP: &str = r#"
ssh root@10.0.0.1 'cat >migration.yaml' <<'END'
name: shop
services:
  migrate: {image: busybox, command: [sleep, "15"]}
  web:
    image: busybox
    init: true
    command: [sleep, "600"]
    depends_on: {migrate: {condition: service_completed_successfully}}
END
ssh root@10.0.0.1 bash -e <<'END'
. /var/lib/quorate/server/first-access-key
quorate up migration.yaml &
timeout 60 sh -c 'until quorate task ls | grep shop-migrate; do sleep 0.5; done'
kill $! && ! wait $!
END
"#;
/// Prints each relative link of the Markdown files in this directory and below whose target is missing.
const BROKEN_LINKS: &str = r#"
for page in $(find . -name '*.md'); do
    for link in $(grep -oP '\]\(\K[^):#]+(?=[#)])' $page); do [ -e $(dirname $page)/$link ] || echo $page $link; done
done"#;

/// Returns the installation guide's steps before `quorate doctor`, and its steps after that command.
/// The build step is left out, because the tests package a binary that is already built.
pub(super) fn steps_around_doctor() -> (Vec<Step>, Vec<Step>) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/how-to/installation.md");
    let page = fs::read_to_string(page).expect("the page is there");
    let mut before = steps(&page);
    before.retain(|step| !step.commands.contains("deploy/package"));
    let doctor = before
        .iter()
        .position(|step| step.commands.contains("quorate doctor"))
        .expect("the guide runs `quorate doctor`");
    let after = before.split_off(doctor + 1);
    before.truncate(doctor);
    (before, after)
}

/// Follows the installation guide, and checks that a joined node has inherited the account and the region.
fn follow_the_guide(shell: &mut Shell) {
    let (install, set_up) = steps_around_doctor();
    for step in install.iter().chain(&set_up) {
        shell.follow(step);
    }
    shell.run(SHORTHANDS);
    let settings = shell.run("ssh root@10.0.0.2 cat /etc/quorate/node.toml | grep -v '^#'");
    for inherited in ["123456789012", "eu-west-1"] {
        assert!(settings.contains(inherited), "{settings}");
    }
}

/// Debian's database of packages is not RPM's, so the dependencies are only read.
fn check_rpm_and_glibc(shell: &mut Shell) {
    let newest = "grep -o 'GLIBC_[0-9.]*' | sort -V | tail -n 1";
    for symbols in [
        "rpm -qp --requires dist/*.rpm",
        "objdump -T unpacked/*/quorate",
    ] {
        let needed = shell.run(&format!("{symbols} | {newest}"));
        let minor = needed.trim().trim_start_matches("GLIBC_2.").parse::<u32>();
        assert!(minor.is_ok_and(|minor| minor <= 34), "{symbols}: {needed}");
    }
    shell.run(
        "ssh root@10.0.0.3 'cat >/tmp/quorate.rpm && rpm --install --nodeps /tmp/quorate.rpm && quorate --version && id quorate &&
            test -s /etc/quorate/agent.toml && systemctl cat quorate-agent && rpm --erase quorate && test ! -e /usr/bin/quorate' <dist/*.rpm",
    );
}

#[test]
fn the_package_runs_the_example_and_survives_a_roll_an_upgrade_and_a_removal() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let machines = Machines::start(&["--docker"], &ADDRESSES);
    let mut shell = machines.shell(&repository.join("deploy"));
    shell.run(&format!(
        "REPOSITORY='{}'{IMAGES}{PREPARE}",
        repository.display()
    ));
    shell.run("dpkg-deb --extract dist/*.deb extracted");
    for docs in ["extracted/usr/share/doc/quorate", "unpacked/*"] {
        assert_eq!(
            shell.run(&format!(
                "(cd {docs}; test -e docs/how-to/runbook.md{BROKEN_LINKS})"
            )),
            ""
        );
    }
    check_rpm_and_glibc(&mut shell);
    follow_the_guide(&mut shell);
    assert!(
        shell
            .run("quorate up /usr/share/quorate/compose.yaml")
            .starts_with("Nothing to change.")
    );

    let containers = "for machine in $machines; do ssh root@$machine docker ps -q --filter label=org.quorate.task-id; done";
    let before = shell.run(containers);
    shell.run(
        r#"for machine in $machines; do
            ssh root@$machine 'cat >/tmp/newer.deb' <newer/*.deb
            ssh root@$machine 'echo "hooks = { patch = \"dpkg -i /tmp/newer.deb && systemctl restart docker\" }" >>/etc/quorate/agent.toml; dpkg -i /tmp/quorate.deb'
        done
        until [ "$(quorate instance ls -o json | grep -c quorate.hook.patch)" = 3 ]; do sleep 1; done"#,
    );
    assert_eq!(
        shell.run(containers),
        before,
        "installing the package again touched a task"
    );

    shell.run(LOAD);
    let rolled = shell.run("quorate instance roll --hook patch --timeout 4m; touch done; wait");
    assert!(rolled.ends_with("COMPLETED: 3 of 3 done\n"), "{rolled}");
    let answers = shell.run("sort answers | uniq -c");
    println!("{rolled}{answers}");
    assert!(
        answers.lines().count() == 1 && answers.ends_with(" 200\n"),
        "{answers}"
    );
    assert_eq!(
        shell.run("for machine in $machines; do ssh root@$machine dpkg-query -W quorate; done"),
        "quorate\t2\n".repeat(3)
    );

    shell.run("quorate down -p visits; quorate up /usr/share/quorate/compose.yaml");
    assert_eq!(
        shell.run("curl -s http://10.0.0.3/cgi-bin/visit"),
        "visit 2\n",
        "the volume was not kept"
    );

    shell.run(INTERRUPT_UP);
    shell.run("quorate up migration.yaml");
    assert_eq!(
        shell.run("quorate task ls --status all | grep -c shop-migrate"),
        "1\n",
        "the one-off task ran again"
    );

    let last = "ssh root@10.0.0.3";
    shell.run(&format!("{last} 'docker load | grep quorate:1 && docker run --rm quorate:1 --version' <dist/*.oci.tar"));
    shell.run(&format!("{last} 'dpkg -L quorate | grep -e man1/quorate-up.1.gz && bash -n /usr/share/bash-completion/completions/quorate'"));
    shell.run(&format!("{last} 'dpkg --remove quorate && test -s /var/lib/quorate/server/secret.key && dpkg -i /tmp/newer.deb'"));
    shell.run(&format!("{last} 'systemctl is-active quorate-server && systemctl is-active quorate-agent && dpkg --purge quorate && test -s /var/lib/quorate/agent/machine.json'"));
}

#[test]
fn the_install_script_checks_the_package_and_joins() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    // These machines share one loopback interface.
    let machines = Machines::start(&[], &ADDRESSES);
    let mut shell = machines.shell(&repository.join("deploy"));
    shell.run(&format!(
        "'{}/deploy/package' --binary quorate --out dist --version 1+a --only deb,tarball",
        repository.display()
    ));
    shell.run(
        "cp -r dist damaged && truncate -s -1 damaged/*.deb
        setpriv --pdeathsig KILL busybox httpd -f -p 127.0.0.1:8000 >/dev/null 2>&1 &
        until curl -sf -o install.sh http://127.0.0.1:8000/dist/install.sh; do sleep 0.1; done",
    );
    for (folder, why) in [
        ("damaged", "does not have the checksum"),
        ("absent", "could not be fetched"),
    ] {
        let refusal = shell.run(&format!("! ssh root@10.0.0.1 sh -s http://127.0.0.1:8000/{folder} <install.sh; ssh root@10.0.0.1 test ! -e /usr/bin/quorate"));
        assert!(refusal.contains(why), "{refusal}");
    }
    shell.run(
        r#"ssh root@10.0.0.1 sh -s http://127.0.0.1:8000/dist/ <install.sh
        ssh root@10.0.0.1 grep -q openraft /usr/share/doc/quorate/THIRD-PARTY-NOTICES
        token=$(ssh root@10.0.0.1 quorate init --advertise 10.0.0.1 | sed -n 's/^quorate join \(.*\.agent-.*\)/\1/p')
        for again in 1 2; do ssh root@10.0.0.2 "sh -s http://127.0.0.1:8000/dist $token --runtime process" <install.sh; done
        tar c dist | ssh root@10.0.0.3 "tar x && INSTALL_QUORATE_FORMAT=tarball sh dist/install.sh dist $token --runtime process"
        instances() { ssh root@10.0.0.1 '. /var/lib/quorate/server/first-access-key && quorate instance ls'; }
        until [ "$(instances | grep -c ' yes ')" = 2 ]; do sleep 1; done"#,
    );
    assert_eq!(shell.run("instances | grep -c ACTIVE"), "2\n");
    shell.run("ssh root@10.0.0.3 ls /usr/share/quorate/compose.yaml /usr/share/doc/quorate/THIRD-PARTY-NOTICES");
    let refusal = shell.run("ssh root@10.0.0.2 INSTALL_QUORATE_FORMAT=tarball sh -s http://127.0.0.1:8000/dist <install.sh || true");
    assert!(refusal.contains("has Quorate from the deb"), "{refusal}");
}
