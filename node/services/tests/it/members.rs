//! Tests inviting, joining and removing nodes.

use super::*;

/// Sets up three reachable voters. Only the first has a record in the state.
fn api() -> TestApi {
    let mut api = TestApi::new();
    let all: BTreeSet<NodeId> = (1..=3).map(NodeId).collect();
    api.members = Members {
        cluster_id: "c0ffee".to_owned(),
        leader: NodeId(1),
        voters: all.clone(),
        learners: BTreeSet::new(),
        reachable: all.clone(),
        caught_up: all,
    };
    api.apply(Command::RecordNode {
        node: NodeId(1),
        store: quorate_core::ids::StoreId::from_u128(1),
        peer_address: "10.0.0.1:6571".into(),
        api_address: "10.0.0.1:6570".into(),
        version: "0.1.0".into(),
        state_version: StateVersion::NEWEST,
    })
    .unwrap();
    api
}

#[test]
fn a_token_lets_one_node_in_and_brings_it_the_deployments_secret() {
    let mut api = api();
    let invited = api.own_ok("InviteNode", json!({}));
    assert_eq!(invited["nodeId"], 4, "above those that never spoke too");
    let token = invited["token"].as_str().unwrap();
    let (secret, hosts) = token.split_once('@').unwrap();
    assert_eq!(hosts, "10.0.0.1:6571");
    let secret = secret.strip_prefix("4.c0ffee.").unwrap();
    let secret = keychain::TokenSecret::parse(secret).unwrap();
    let mut join_request = json!({"nodeId": 4, "proof": secret.proof(), "storeId": format!("{:032x}", 4),
        "peerAddress": "10.0.0.4:6571", "apiAddress": "10.0.0.4:6570", "version": "0.1.0"});
    let welcome = api.own_ok("JoinNode", join_request.clone());
    assert_eq!(
        welcome["members"],
        json!([[1, "10.0.0.1:6571", "10.0.0.1:6570"]])
    );
    let key: Vec<u8> = serde_json::from_value(welcome["key"].clone()).unwrap();
    assert_eq!(secret.open(key), Ok("07".repeat(32)));
    join_request["storeId"] = json!(format!("{:032x}", 5));
    let used = api.own("JoinNode", join_request).unwrap_err();
    assert!(used.message().contains("quorate node join"), "{used}");
    let next = api.own_ok("InviteNode", json!({"replaces": 2}));
    assert_eq!(next["nodeId"], 5);
}

#[test]
fn what_would_harm_is_refused_and_says_what_to_do() {
    let mut api = api();
    for (operation, input, says) in [
        ("RemoveNode", json!({"nodeId": 3}), "--force"),
        ("RemoveNode", json!({"nodeId": 9}), "quorate node ls"),
        ("TransferLeader", json!({"nodeId": 9}), "quorate node ls"),
        ("InviteNode", json!({"replaces": 9}), "quorate node ls"),
    ] {
        let refused = api.own(operation, input).unwrap_err();
        assert_eq!(refused.kind(), Refused::InvalidParameter);
        assert!(refused.message().contains(says), "{refused}");
    }
    let forced = json!({"nodeId": 3, "force": true});
    assert_eq!(api.own_ok("RemoveNode", forced), json!({"nodeId": 3}));
    let led = api.own_ok("TransferLeader", json!({"nodeId": 2}));
    assert_eq!(led, json!({"nodeId": 2}));
}
