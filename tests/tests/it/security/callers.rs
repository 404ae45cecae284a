//! Every kind of caller against every RPC of the peer port and every kind of route of the API, at the leader and at a follower.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt as _, stream};
use quorate_pki::{Authorities, Credential, PrivateKey, Subject};
use quorate_proto::agent::agent_gateway_client::AgentGatewayClient;
use quorate_proto::agent::{self as wire, from_agent, to_agent};
use quorate_proto::machine::CertifyRequest;
use quorate_proto::machine::machines_client::MachinesClient;
use quorate_services::keychain::Keychain;
use quorate_services::security::SecuritySettings;
use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::tls;
use serde_json::{Value, json};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::{Site, text};

const JOINING: &str = "CertifyAgent InviteNode Join";
const OF_AGENTS: &str =
    "Session Attach Listen Report Ship Pull List Read Write Remove SetAside Forward";

/// The path of every RPC that the protocol files define.
fn rpcs() -> Vec<String> {
    let listed = quorate_tests::tools::run(
        "grep",
        &[
            "-rhoE",
            "--include=*.proto",
            r"^ *(package|service|rpc) [A-Za-z0-9.]+",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../proto"),
        ],
    );
    let (mut package, mut service, mut paths) = ("", "", Vec::new());
    for line in listed.lines() {
        match line.trim().split_once(' ').unwrap() {
            ("package", name) => package = name,
            ("service", name) => service = name,
            (_, name) => paths.push(format!("/{package}.{service}/{name}")),
        }
    }
    paths.sort();
    paths
}

/// The RPCs that the caller gets through to. Each is sent no message, and so does nothing.
async fn reached(channel: Channel) -> String {
    try_reach(channel).await.unwrap()
}

async fn try_reach(channel: Channel) -> Result<String, String> {
    let mut names = Vec::new();
    for path in rpcs() {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let answer = grpc
            .streaming(
                Request::new(stream::empty::<()>()),
                path.parse().unwrap(),
                tonic_prost::ProstCodec::<(), ()>::default(),
            )
            .await;
        let status = answer.err().unwrap_or_else(|| Status::ok(""));
        if matches!(
            status.code(),
            Code::Unavailable | Code::Unimplemented | Code::Unknown
        ) {
            return Err(format!("{path}: {status:?}"));
        }
        if status.code() != Code::Unauthenticated {
            names.push(path.rsplit('/').next().unwrap().to_owned());
        }
    }
    Ok(names.join(" "))
}

fn node_credential(authorities: &Authorities, id: u64) -> Credential {
    let key = PrivateKey::from_seed(&PrivateKey::random_seed());
    Credential::new(
        authorities.issue(
            &key.public(),
            Subject::Node(id),
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap(),
        ),
        &key,
    )
}

/// Returns the credential that a node issues for this agent's key.
async fn agent_credential(site: &Site, agent: &str, peer: &str) -> Result<Credential, Status> {
    let stored: Value =
        serde_json::from_slice(&fs::read(site.file(agent, "machine.json")).unwrap()).unwrap();
    let key = PrivateKey::from_seed(&hex::FromHex::from_hex(text(&stored["key"])).unwrap());
    let channel = tls::channel(peer, Some(Credential::new(key.self_signed(), &key)));
    let certified = MachinesClient::new(channel.clone())
        .certify_agent(CertifyRequest::default())
        .await;
    // The connection has the rights of what it was given.
    let names = reached(channel).await;
    let gained = Vec::from_iter(
        names
            .split(' ')
            .filter(|name| JOINING.split(' ').all(|it| it != *name)),
    );
    assert!(
        gained
            .iter()
            .all(|name| OF_AGENTS.split(' ').any(|it| it == *name)),
        "{names}"
    );
    assert_eq!(gained.is_empty(), certified.is_err(), "{names}");
    let chain = certified?.into_inner().chain;
    Ok(Credential::new(
        chain.into_iter().map(Into::into).collect(),
        &key,
    ))
}

/// Registers as the instance of `task` and asks for the task's secrets. Gives the instance that the node took it for, and the response.
async fn ask_as_the_owner(
    channel: Channel,
    task: &Value,
) -> Result<(String, wire::Response), Status> {
    let id = |member: &str| text(&task[member]).rsplit('/').next().unwrap().to_owned();
    let resource = |name: &str| wire::Resource {
        name: name.to_owned(),
        integer: 1024,
        string_set: Vec::new(),
    };
    let register = wire::Register {
        instance_id: id("containerInstanceArn"),
        registration_token: "0".repeat(32),
        session: format!("{:032x}", fastrand::u128(..)),
        resources: vec![resource("CPU"), resource("MEMORY")],
        ..Default::default()
    };
    let request = wire::Request {
        is_for_successor: false,
        id: 1,
        task_id: id("taskArn"),
        kind: Some(wire::request::Kind::Secrets("main".to_owned())),
    };
    let sent = [
        from_agent::Body::Register(register),
        from_agent::Body::Request(request),
    ]
    .map(|body| wire::FromAgent { body: Some(body) });
    let mut received = AgentGatewayClient::new(channel)
        .session(stream::iter(sent).chain(stream::pending()))
        .await?
        .into_inner();
    let mut instance = String::new();
    loop {
        match received
            .message()
            .await?
            .and_then(|message| message.body)
            .expect("the session goes on")
        {
            to_agent::Body::Welcome(welcome) => instance = welcome.instance_arn,
            to_agent::Body::Response(response) => return Ok((instance, response)),
            to_agent::Body::Refused(refused) => {
                return Err(Status::permission_denied(refused.message));
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn each_caller_reaches_what_it_should_and_nothing_else() {
    let mut site = Site::start(3, 2).await;
    let ecs = site.ecs();
    ecs.client()
        .call_secrets_manager(
            "CreateSecret",
            json!({"Name": "db", "SecretString": "hidden-value"}),
        )
        .await
        .unwrap();
    let container = json!({"name": "main", "image": "app", "memory": 16, "command": ["sleep", "3600"], "secrets": [{"name": "DB", "valueFrom": "db"}]});
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "job", "containerDefinitions": [container]}),
    )
    .await;
    let task = ecs.running(&ecs.run("job", 1).await).await.remove(0);
    let is_on_a1 = !site.cluster.task_processes_of("a1").unwrap().is_empty();
    let (owner, other) = if is_on_a1 { ("a1", "a2") } else { ("a2", "a1") };
    for agent in [owner, other] {
        site.cluster.stop(agent).unwrap();
    }
    let _ = site.operator.ok(&["node", "remove", "3", "--force"]);
    // Of two nodes, one leads and one follows.
    let nodes = ["n1", "n2"];

    let authorities = SecuritySettings::default()
        .authorities(&Keychain::load(&site.file("n1", "secret.key")).unwrap())
        .unwrap();
    for peer in nodes.map(|node| site.address(node, 6571)) {
        let with = |credential| tls::channel(&peer, credential);
        eventually("node 3 is refused", TASK_LIMIT, || async {
            // A node closes the connections of node 3 at the moment when it learns of the removal.
            let channel = with(Some(node_credential(&authorities, 3)));
            let removed = try_reach(channel).await.ok()?;
            (removed == "CertifyAgent InviteNode Admit Join").then_some(())
        })
        .await;
        assert_eq!(
            reached(
                Endpoint::from_shared(format!("http://{peer}"))
                    .unwrap()
                    .connect_lazy()
            )
            .await,
            ""
        );
        assert_eq!(reached(with(None)).await, JOINING);
        assert_eq!(
            reached(with(Some(node_credential(
                &Authorities::new(&[1; 32], &[], 0),
                2
            ))))
            .await,
            JOINING
        );
        assert_eq!(
            reached(with(Some(node_credential(&authorities, 2))))
                .await
                .split(' ')
                .count(),
            rpcs().len() - OF_AGENTS.split(' ').count()
        );
        let agent = async |name| with(Some(agent_credential(&site, name, &peer).await.unwrap()));
        let set = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
        assert_eq!(
            set(&reached(agent(owner).await).await),
            set(&format!("{OF_AGENTS} {JOINING}"))
        );

        let (instance, response) = ask_as_the_owner(agent(owner).await, &task).await.unwrap();
        assert_eq!(
            (&*instance, &*response.values["db"]),
            (
                task["containerInstanceArn"].as_str().unwrap(),
                "hidden-value"
            )
        );
        let (instance, response) = ask_as_the_owner(agent(other).await, &task).await.unwrap();
        assert!(
            instance != task["containerInstanceArn"]
                && response.values.is_empty()
                && !response.error.is_empty(),
            "{response:?}"
        );
    }
    routes(&site, &nodes, &text(&task["taskArn"])).await;

    let peer = site.address("n1", 6571);
    let still_valid = agent_credential(&site, owner, &peer).await.unwrap();
    ecs.call(
        "DeregisterContainerInstance",
        json!({"containerInstance": task["containerInstanceArn"], "force": true}),
    )
    .await;
    let refused = ask_as_the_owner(tls::channel(&peer, Some(still_valid)), &task)
        .await
        .err();
    for status in [refused, agent_credential(&site, owner, &peer).await.err()] {
        assert!(
            status
                .as_ref()
                .is_some_and(|status| status.message().contains("was removed")),
            "{status:?}"
        );
    }
}

async fn routes(site: &Site, nodes: &[&str], task: &str) {
    let _ = site.operator.ok(&["cluster", "create", "own"]);
    let key = |name: &str, flags: &[&str]| {
        let made = site.json(&[&["key", "create", name], flags].concat());
        format!(
            "{name}={}:{}",
            text(&made["accessKey"]["accessKeyId"]),
            text(&made["accessKey"]["secretAccessKey"])
        )
    };
    let callers = [
        "none".to_owned(),
        key("reader", &["--read-only"]),
        key("team", &["--cluster", "own"]),
        key("second-admin", &["--admin"]),
    ];
    let team: Vec<_> = callers[2].rsplit([':', '=']).collect();
    let team = site.operator.with(vec![
        ("AWS_ACCESS_KEY_ID", team[1].to_owned()),
        ("AWS_SECRET_ACCESS_KEY", team[0].to_owned()),
    ]);
    let seen = team.ok(&["cluster", "ls"]);
    assert!(seen.contains("own") && !seen.contains("default"), "{seen}");
    assert_eq!(team.run(&["status"]).0, 0);
    let expected = "none:
reader: identity read read-own past output events events-own ec2 rest
team: identity read-own write-own events-own
second-admin: all
";
    for node in nodes {
        let arguments = [site.address(node, 6570), task.to_owned()]
            .into_iter()
            .chain(callers.clone())
            .collect::<Vec<_>>();
        assert_eq!(
            site.operator.python(
                "route_table.py",
                &arguments.iter().map(String::as_str).collect::<Vec<_>>()
            ),
            expected,
            "{node}"
        );
    }

    let audit = eventually(
        "the audit log is written",
        Duration::from_secs(30),
        || async {
            let all = nodes
                .iter()
                .flat_map(|node| {
                    ["audit.log", "audit-reads.log", "audit-denials.log"]
                        .map(|name| site.file(node, name))
                })
                .map(|file| fs::read_to_string(file).unwrap_or_default())
                .collect::<String>();
            (all.matches("quorate:CreateJoinToken").count() >= 10 && all.ends_with('\n'))
                .then_some(all)
        },
    )
    .await;
    assert!(
        !audit.contains("hidden-value")
            && callers[1..]
                .iter()
                .all(|caller| !audit.contains(caller.rsplit(':').next().unwrap()))
    );
    let searched = site.json(&[
        "audit",
        "--principal",
        "user/reader",
        "--action",
        "ecs:TagResource",
        "--decision",
        "deny",
    ]);
    assert_eq!(searched["lines"].as_array().unwrap().len(), nodes.len());
    eventually(
        "the keys' use is recorded",
        Duration::from_secs(30),
        || async {
            site.json(&["key", "ls", "--user", "reader"])["accessKeys"][0]
                .get("lastUsedDate")
                .map(drop)
        },
    )
    .await;
    let lines: Vec<Value> = audit
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    for (user, decision) in [("reader", "deny"), ("second-admin", "allow")] {
        let is_it = |line: &&Value| {
            line["action"] == "ecs:TagResource"
                && line["principal"]
                    .as_str()
                    .is_some_and(|arn| arn.ends_with(user))
        };
        let seen: Vec<Value> = lines
            .iter()
            .filter(is_it)
            .map(|line| {
                json!([
                    line["decision"],
                    line["resources"],
                    line["source"],
                    line["requestId"].is_string()
                ])
            })
            .collect();
        assert_eq!(
            seen,
            vec![json!([decision, [task], "198.18.0.254", true]); nodes.len()]
        );
    }
}
