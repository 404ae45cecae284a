//! Two teams on three machines. Each runs an application with a database under its own HTTPS name, with only its own key.

use std::path::Path;

use super::{ADDRESSES, IMAGES};
use crate::machines::Machines;

/// Installs three nodes. The first machine runs the load balancers, and each team gets one of the other machines.
const INSTALL: &str = r#"
$REPOSITORY/deploy/package --binary quorate --out dist --version 1 --only deb
for n in 1 2 3; do ssh root@10.0.0.$n 'cat >/tmp/quorate.deb && dpkg -i /tmp/quorate.deb' <dist/*.deb; done
token() { grep -o "qrt1\S*$1\S*" | sed -n 1p; }
node_token=$(ssh root@10.0.0.1 quorate init --healthy-after 3s | token '[.]node[.]')
for n in 2 3; do ssh root@10.0.0.$n quorate join $node_token; done
ssh root@10.0.0.1 cat /var/lib/quorate/server/ca.pem >ca.pem
ssh root@10.0.0.1 grep ACCESS_KEY /var/lib/quorate/server/first-access-key >admin.key
export AWS_CA_BUNDLE=$PWD/ca.pem QUORATE_ENDPOINTS=https://10.0.0.1:6570,https://10.0.0.2:6570,https://10.0.0.3:6570
export DOCKER_HOST=unix:///missing
here=$PWD
as() (. $here/$1.key; mkdir -p $here/$1; cd $here/$1; shift; exec $here/quorate "$@")
await() { for _ in $(seq 240); do eval "$1" && return; sleep 1; done; false; }
ssh root@10.0.0.1 quorate join $(as admin token create --ingress | token agent-) --attribute quorate.ingress=true
n=2
for team in shop forum; do
    as admin cluster create $team
    ssh root@10.0.0.$((n++)) quorate join $(as admin token create --cluster $team | token agent-)
    as admin key create $team --cluster $team >$team.key
    await "as $team instance ls --cluster $team | grep ' yes '"
done
await '! as admin node ls | grep LEARNER'
"#;

/// Each team's files. The migration counts its runs in the database, and the page shows that count.
const FILES: &str = r#"
for team in shop forum; do
mkdir -p $team/www/cgi-bin
echo "secret of $team" >$team/password
printf '%s\n' '#!/bin/sh' echo 'echo $(cat /run/secrets/password), migrations $(echo INCRBY migrations 0 | nc db 6379 | tr -cd 0-9), client $HTTP_X_FORWARDED_FOR' >$team/www/cgi-bin/page
chmod +x $team/www/cgi-bin/page
cat >$team/compose.yaml <<END
services:
  db:
    image: redis
    command: redis-server --dir /data --appendonly yes --protected-mode no
    volumes: ["data:/data"]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 2s}
  migrate:
    image: busybox
    command: [sh, -c, "sleep 15; echo INCR migrations | nc db 6379"]
    depends_on: {db: {condition: service_healthy}}
  web:
    image: busybox
    init: true
    command: httpd -f -p 8000 -h /www
    volumes: ["./www:/www:ro"]
    secrets: [password]
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-quorate: {host: $team.example, port: 8000}
volumes: {data: }
secrets: {password: {file: password}}
END
done
page() { curl -fsS -m 10 --cacert ca.pem --resolve $1.example:443:10.0.0.1 https://$1.example/cgi-bin/page; }
"#;

/// Kills the CLI and the leader while the migration runs. The leader stays down.
const KILL_DURING_UP: &str = r#"
(. forum.key; cd forum; exec ../quorate up) &
await 'as forum task ls --cluster forum | grep forum-migrate'
kill -KILL $! && ! wait $!
leader=$(as admin node ls | grep LEADER | grep -o '10\.0\.0\.[1-3]' | sed -n 1p)
ssh root@$leader 'systemctl kill --signal KILL quorate-server; systemctl stop quorate-server'
as forum project history | grep -i applying
await 'as forum project history | grep -iw applied'
"#;

#[test]
fn two_teams_run_their_projects_and_an_up_outlives_its_cli_and_the_leader() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let machines = Machines::start(&["--docker"], &ADDRESSES);
    let mut shell = machines.shell(&repository.join("deploy"));
    shell.run(&format!(
        "REPOSITORY='{}'{IMAGES}{INSTALL}{FILES}",
        repository.display()
    ));
    println!("{}", shell.run("as shop up"));
    shell.run(KILL_DURING_UP);
    for team in ["shop", "forum"] {
        assert_eq!(
            shell.run(&format!("page {team}")),
            format!("secret of {team}, migrations 1, client 10.0.0.254\n")
        );
        assert!(
            shell
                .run(&format!("as {team} up"))
                .contains("Nothing to change.")
        );
        shell.run(&format!(
            "as {team} volume backup {team}_data --cluster {team}"
        ));
    }
    shell.run("sed -i s/forum.example/shop.example/ forum/compose.yaml");
    for (command, why) in [
        ("up", "shop.example"),
        ("down -p shop", "Another cluster"),
        ("secret rm compose/shop/secrets/password", "not authorized"),
    ] {
        let refusal = shell.run(&format!("if as forum {command}; then false; fi"));
        assert!(refusal.contains(why), "{command}: {refusal}");
    }
    assert!(shell.run("page shop").starts_with("secret of shop"));
}
