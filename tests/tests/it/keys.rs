//! Tests access keys: creating or deactivating a key takes effect on all nodes, and no secret is stored on disk in plain text.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use quorate_chaos::cluster::REGION;
use quorate_client::{Client, ClientConfig, EventQuery};
use quorate_tests::harness::{TestCluster, eventually, quorate_binary};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

const CALL_LIMIT: Duration = Duration::from_secs(20);
/// The timeout for a change to reach the followers.
const HEARD_LIMIT: Duration = Duration::from_secs(20);

fn client(endpoint: &str, id: &str, secret: &str) -> Client {
    let config = ClientConfig {
        endpoints: vec![format!("http://{endpoint}")],
        region: REGION.to_owned(),
        access_key_id: id.to_owned(),
        secret_access_key: secret.to_owned(),
        session_token: None,
        timeout: CALL_LIMIT,
    };
    Client::new(config).expect("the endpoint is an address")
}

fn endpoints(cluster: &TestCluster) -> Vec<String> {
    let nodes = cluster.members().iter();
    nodes
        .filter_map(|member| Some(member.addresses.as_ref()?.api.clone()))
        .collect()
}

/// Returns `Some` if the client's key is accepted.
async fn is_good(client: &Client) -> Option<()> {
    client.call("ListClusters", json!({})).await.ok().map(drop)
}

/// Returns `Some` if the client's key is rejected as unknown.
async fn is_strange(client: &Client) -> Option<()> {
    let refused = client.call("ListClusters", json!({})).await.err()?;
    refused
        .to_string()
        .contains("security token included in the request is invalid")
        .then_some(())
}

async fn key(arguments: &[&str], cluster: &TestCluster, endpoint: &str) -> Value {
    let keys = &cluster.identity().key_pair;
    let output = Command::new(quorate_binary())
        .arg("key")
        .args(arguments)
        .args([
            "--output",
            "json",
            "--endpoint-url",
            &format!("http://{endpoint}"),
        ])
        .env("AWS_ACCESS_KEY_ID", &keys.id)
        .env("AWS_SECRET_ACCESS_KEY", &keys.secret)
        .env("AWS_REGION", REGION)
        .output()
        .await
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {said}");
    serde_json::from_slice(&output.stdout).expect("JSON was asked for")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Whether a file below `folder` has these bytes.
fn holds(folder: &Path, bytes: &[u8]) -> bool {
    let entries = fs::read_dir(folder).expect("it can be read");
    entries.filter_map(Result::ok).any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return holds(&path, bytes);
        }
        let content = fs::read(&path).unwrap_or_default();
        content.windows(bytes.len()).any(|window| window == bytes)
    })
}

#[tokio::test]
async fn a_new_key_is_accepted_by_every_node_at_once() {
    let cluster = TestCluster::start(|options| options.agents = 0).await;
    let leader = cluster.ecs(&[&cluster.the_leader().await]);
    for (number, endpoint) in endpoints(&cluster).iter().cycle().take(30).enumerate() {
        let made = leader
            .client()
            .call_quorate("CreateAccessKey", json!({"userName": format!("u{number}")}))
            .await
            .unwrap();
        let key = &made["accessKey"];
        client(
            endpoint,
            text(&key["accessKeyId"]),
            text(&key["secretAccessKey"]),
        )
        .call("ListClusters", json!({}))
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn an_open_event_stream_ends_when_its_key_is_disabled() {
    let cluster = TestCluster::start(|options| options.agents = 0).await;
    let endpoint = &endpoints(&cluster)[0];
    let made = key(&["create", "reader", "--admin"], &cluster, endpoint).await["accessKey"].take();
    let id = text(&made["accessKeyId"]);
    let mut events = client(endpoint, id, text(&made["secretAccessKey"])).events(EventQuery {
        kind: Some("task".to_owned()),
        follows: true,
        ..EventQuery::default()
    });
    let (next, _) = tokio::join!(
        tokio::time::timeout(2 * HEARD_LIMIT, events.next()),
        async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            key(&["disable", id], &cluster, endpoint).await
        }
    );
    assert!(events.point().is_some(), "the stream was open");
    let error = next.expect("the stream ends").unwrap_err().to_string();
    assert!(error.contains("UnrecognizedClient"), "{error}");
}

#[tokio::test]
async fn a_key_is_good_at_every_node_until_it_is_switched_off() {
    let mut cluster = TestCluster::start(|options| options.agents = 0).await;
    let endpoints = endpoints(&cluster);
    let made = key(&["create", "ci", "--admin"], &cluster, &endpoints[1]).await;
    let (id, secret) = (
        text(&made["accessKey"]["accessKeyId"]).to_owned(),
        text(&made["accessKey"]["secretAccessKey"]).to_owned(),
    );
    let clients: Vec<Client> = endpoints
        .iter()
        .map(|at| client(at, &id, &secret))
        .collect();
    for one in &clients {
        eventually("the key is good", HEARD_LIMIT, || is_good(one)).await;
    }
    let forged = client(&endpoints[0], &id, &secret.to_lowercase());
    assert!(is_good(&forged).await.is_none());

    key(&["disable", &id], &cluster, &endpoints[2]).await;
    for one in &clients {
        eventually("the key is strange", HEARD_LIMIT, || is_strange(one)).await;
    }
    key(&["enable", &id], &cluster, &endpoints[0]).await;
    for node in ["n1", "n2", "n3"] {
        cluster.kill(node).expect("a node can be killed");
    }
    for node in ["n1", "n2", "n3"] {
        cluster.start(node).expect("a node starts on its data");
    }
    cluster.serve().await;
    for one in &clients {
        eventually("it is good after a restart", HEARD_LIMIT, || is_good(one)).await;
    }
    let listed = key(&["ls", "--user", "ci"], &cluster, &endpoints[0]).await;
    assert_eq!(listed["accessKeys"][0]["accessKeyId"], id.as_str());
    assert!(
        holds(cluster.directory(), id.as_bytes()),
        "the log names the key"
    );
    assert!(
        !holds(cluster.directory(), secret.as_bytes()),
        "a disk holds the secret"
    );

    key(&["delete", &id], &cluster, &endpoints[1]).await;
    for one in &clients {
        eventually("the key is gone", HEARD_LIMIT, || is_strange(one)).await;
    }
}

/// A deployment of one node, whose settings name no key.
fn alone(folder: &Path, api: &str) -> Child {
    Command::new(quorate_binary())
        .args([
            "server",
            "--peer",
            "127.0.0.1:0",
            "--health",
            "127.0.0.1:0",
            "--api",
            api,
        ])
        .arg("--data-dir")
        .arg(folder)
        .args((!folder.join("consensus").exists()).then_some("--init"))
        .kill_on_drop(true)
        .spawn()
        .expect("the binary runs")
}

/// The key in the file that a shell would read.
fn first_key(folder: &Path) -> Option<(String, String)> {
    let text = fs::read_to_string(folder.join("first-access-key")).ok()?;
    let of = |name: &str| {
        let mut lines = text.lines();
        lines.find_map(|line| line.strip_prefix(&format!("export {name}=")))
    };
    Some((
        of("AWS_ACCESS_KEY_ID")?.to_owned(),
        of("AWS_SECRET_ACCESS_KEY")?.to_owned(),
    ))
}

#[tokio::test]
async fn the_first_key_of_a_deployment_is_in_a_file_that_nobody_else_can_read() {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .and_then(|listener| listener.local_addr())
        .expect("there is a free port")
        .port();
    let api = format!("127.0.0.1:{port}");
    let mut node = alone(folder.path(), &api);
    let (id, secret) = eventually("the first key is there", HEARD_LIMIT, || async {
        first_key(folder.path())
    })
    .await;
    for file in ["first-access-key", "secret.key"] {
        let found = fs::metadata(folder.path().join(file)).expect("it is there");
        assert_eq!(found.permissions().mode() & 0o7777, 0o600, "{file}");
    }
    let root = client(&api, &id, &secret);
    eventually("it is good", HEARD_LIMIT, || is_good(&root)).await;
    let only = json!({ "accessKeyId": id });
    let refused = root.call_quorate("DeleteAccessKey", only).await;
    let refused = refused.expect_err("it is the last one").to_string();
    assert!(refused.contains("create another key first"), "{refused}");

    // A restart must not create another key.
    node.kill().await.expect("it runs");
    let _node = alone(folder.path(), &api);
    eventually("it is still good", HEARD_LIMIT, || is_good(&root)).await;
    assert_eq!(first_key(folder.path()), Some((id, secret)));
}
