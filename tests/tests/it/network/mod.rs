//! The task network on three machines, each with a Docker engine of its own.
#![allow(clippy::unwrap_used)]

mod discovery;
mod outages;
mod traffic;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::hosts::{Hosts, PORT, SERVER};
use serde_json::{Value, json};

/// A database on a1 that only `app`, on a2, may reach, and a task of another group on a3.
struct Shop {
    hosts: Hosts,
    db: Value,
    app: Value,
    other: Value,
}

impl Shop {
    async fn open(hosts: Hosts) -> Self {
        hosts
            .register(
                "own",
                "awsvpc",
                SERVER,
                json!({"linuxParameters": {"capabilities": {"add": ["NET_ADMIN"]}}}),
            )
            .await;
        let tasks = [
            hosts.run(hosts.launch("own", "a2", Some("app"))).await,
            hosts.run(hosts.launch("own", "a3", Some("other"))).await,
        ];
        let mut service = hosts.launch("own", "a1", Some("db"));
        service["serviceRegistries"] =
            json!([{"registryArn": hosts.ids["registry"], "port": PORT}]);
        let db = hosts.serve("db", service).await;
        let [app, other] = [
            running(&hosts, &tasks[0]).await,
            running(&hosts, &tasks[1]).await,
        ];
        until_reached(&hosts, &app, "db.shop.local").await;
        Self {
            hosts,
            db,
            app,
            other,
        }
    }
}

async fn running(hosts: &Hosts, arn: &str) -> Value {
    hosts.ecs().running(&[arn.to_owned()]).await.remove(0)
}

/// The script that fetches a server's greeting. A dropped packet shows as a timeout.
fn fetch(host: &str) -> String {
    format!("timeout 2 wget -qO- http://{host}:{PORT}/ | grep hello")
}

fn reaches(hosts: &Hosts, task: &Value, host: &str) -> bool {
    hosts.exec(task, &fetch(host)).is_some()
}

async fn until_reached(hosts: &Hosts, task: &Value, host: &str) {
    eventually(
        &format!("{} reaches {host}", task["taskArn"]),
        TASK_LIMIT,
        || async { reaches(hosts, task, host).then_some(()) },
    )
    .await;
}
