//! A database on machines with Docker that are renumbered, rebooted without a leader, pruned, rolled back, cloned and removed.

use std::fs;
use std::path::Path;

use crate::machines::{Machines, Shell, steps};

pub(super) const SECTION: &str = "Renumber all nodes";

/// `$nodes` become nodes, and the database runs on 10.0.0.4.
const SET_UP: &str = r#"
await() { for _ in $(seq 90); do eval "$1" >/dev/null 2>&1 && return; sleep 1; done; echo "in vain: $1"; ./quorate status; return 1; }
db() { ssh root@$1 docker ps -q --filter label=org.quorate.container-name=db; }
rows() { ssh root@$1 docker exec $(db $1) cat /data/rows; }
mkdir -p box/bin && cp /bin/busybox box/bin && for name in sh cat sleep; do ln -s busybox box/bin/$name; done
for machine in $nodes 10.0.0.4; do tar c quorate deploy | ssh root@$machine "tar x && deploy/install server && deploy/install agent && rm quorate"; done
tar -C box -c . | ssh root@10.0.0.4 docker import - box
ssh root@10.0.0.1 quorate init --healthy-after 2s
ssh root@10.0.0.1 cat /var/lib/quorate/server/first-access-key >access-key && . ./access-key
for node in ${nodes#10.0.0.1}; do ssh root@$node "$(./quorate token create --role node)"; done
ssh root@10.0.0.4 "$(./quorate token create) --keep-secret-files --image-pull-behavior prefer-cached"
await './quorate instance ls | grep yes'
instance=$(./quorate instance ls | grep -o 'mi-\w*')
echo hidden >password
cat >compose.yaml <<'END'
name: shop
services:
  db: {image: box, init: true, restart: always, command: [sleep, "9999"], volumes: ["data:/data"], secrets: [password]}
volumes: {data: {labels: {quorate.backup.schedule: "off"}}}
secrets: {password: {file: password}}
END
./quorate up
ssh root@10.0.0.4 "docker exec $(db 10.0.0.4) sh -c 'echo one >/data/rows'"
first=$(db 10.0.0.4)
"#;

fn set_up(nodes: &[&str]) -> (Machines, Shell) {
    let machines = Machines::start(&["--docker"], &[nodes, &["10.0.0.4"]].concat());
    let mut shell = machines.shell(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy"));
    shell.run(&format!("nodes='{}'{SET_UP}", nodes.join(" ")));
    (machines, shell)
}

#[test]
fn all_machines_are_renumbered_and_the_database_keeps_running() {
    let (_machines, mut shell) = set_up(&["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    shell.run(
        r#"ssh root@10.0.0.2 "$(./quorate token create)"
        await '[ $(./quorate node ls | grep -c FOLLOWER) = 2 ] && [ $(./quorate instance ls | grep -c yes) = 2 ]'
        for n in 1 2 3 4; do cp ~/10.0.0.$n ~/10.0.0.1$n; ssh root@10.0.0.$n ip address flush dev eth0; done
        for n in 1 2 3 4; do ssh root@10.0.0.$n "ip address add 10.0.0.1$n/24 dev eth0 && ip route add default via 10.0.0.254"; done"#,
    );
    let runbook =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/how-to/runbook.md"))
            .expect("the runbook is there");
    steps(&runbook)
        .iter()
        .filter(|it| it.section == SECTION)
        .for_each(|step| shell.follow(step));
    shell.run(r#"await './quorate instance ls | grep "yes .* 10.0.0.12 "'; await './quorate network check'; [ "$(db 10.0.0.14)" = "$first" ]"#);
}

#[test]
fn a_database_survives_what_happens_to_its_machine() {
    let (mut machines, mut shell) = set_up(&["10.0.0.1"]);
    let mut switch = |orders: &[&str]| {
        orders
            .iter()
            .for_each(|it| machines.0.switch(it, &[]).expect("the machines obey"));
    };

    // A reboot without a leader keeps the container, with its secret file.
    switch(&["off 10.0.0.1 10.0.0.4", "on 10.0.0.4"]);
    assert_eq!(
        shell.run(
            "await 'rows 10.0.0.4'; ssh root@10.0.0.4 docker exec $first cat /run/secrets/password"
        ),
        "hidden\n"
    );
    switch(&["on 10.0.0.1"]);

    // Pruning a drained machine keeps the volume, and a foreign writer keeps the task from starting.
    shell.run(
        r#"await './quorate volume backup shop_data'; [ "$(db 10.0.0.4)" = "$first" ]
        ./quorate instance drain $instance --wait
        ssh root@10.0.0.4 "docker system prune -f --volumes && docker run -d --name other -v shop_data:/data box sleep 999"
        ./quorate instance activate $instance
        await './quorate status | grep "docker stop other"'; [ -z "$(db 10.0.0.4)" ]
        ./quorate volume backups | grep "Backups off"
        ssh root@10.0.0.4 docker rm -f other; await 'rows 10.0.0.4 | grep one'"#,
    );

    // A rollback is reported as a reboot, with the backup that is newer than the disk.
    switch(&["copy 10.0.0.4 10.0.0.5"]);
    shell.run("./quorate volume backup shop_data");
    switch(&["off 10.0.0.4", "copy 10.0.0.5 10.0.0.4", "on 10.0.0.4"]);
    shell.run(
        r#"await './quorate status | grep "was rolled back"'; await 'rows 10.0.0.4'
        ./quorate task ls --status all -o json | grep "was rebooted"; kept=$(db 10.0.0.4)"#,
    );

    // A clone runs nothing, joins as a new machine, and takes the volume when the original is removed.
    switch(&["on 10.0.0.5"]);
    shell.run(
        r#"await './quorate status | grep "Duplicate identity.*10.0.0.5"'; [ -z "$(db 10.0.0.5)" ]
        ssh root@10.0.0.5 "$(./quorate token create)" 2>&1 | grep "sticky volumes of an earlier instance"
        await '[ $(./quorate instance ls | grep -c yes) = 2 ]'; [ "$(db 10.0.0.4)" = "$kept" ]
        ssh root@10.0.0.4 "docker exec $kept sh -c 'echo two >>/data/rows'"
        (./quorate instance remove $instance 2>&1 || true) | grep "add --move-volumes"
        ./quorate instance remove $instance --move-volumes
        await 'rows 10.0.0.5 | grep two'; await '! ssh root@10.0.0.4 pgrep -f [d]ataplane'"#,
    );
}
