//! Tokens and the rotation of the CA.
#![allow(clippy::unwrap_used)]

use quorate_core::ids::NodeId;
use serde_json::json;

use super::TestApi;
use quorate_services::security::SecuritySettings;

#[test]
fn a_token_counts_each_key_once_and_is_not_stored() {
    let mut api = TestApi::new();
    for role in ["agent", "node"] {
        let made = api.own_ok("CreateJoinToken", json!({"role": role, "uses": 2}));
        // This state has no nodes, so the token has no address.
        let token = format!("{}10.0.0.1:6571", made["token"].as_str().unwrap());
        let admitted = ["a", "a", "b", "a", "c"].map(|key| {
            api.own(
                "UseJoinToken",
                json!({"token": token, "role": role, "key": key.repeat(64)}),
            )
            .is_ok()
        });
        assert_eq!(admitted, [true, true, true, true, false], "{role}");
        let secret = token.parse::<quorate_pki::JoinToken>().unwrap().secret;
        assert!(!String::from_utf8_lossy(&api.snapshot()).contains(&secret));
        api.skip_ms(30 * 86_400_000);
        let again = api.own(
            "UseJoinToken",
            json!({"token": token, "role": role, "key": "a".repeat(64)}),
        );
        assert_eq!(
            again.is_ok(),
            role == "agent",
            "an agent that has joined outlives its token"
        );
    }
}

#[test]
fn a_rotation_needs_every_node_and_ends_the_trust_in_the_old_ca() {
    let mut api = TestApi::new();
    let trusted = |api: &TestApi| {
        SecuritySettings::of(&api.state)
            .authorities(&api.keychain)
            .unwrap()
            .trusted_fingerprints()
    };
    let old = trusted(&api).remove(0);
    api.members.learners.insert(NodeId(2));
    let refused = api
        .own("RotateCertificateAuthority", json!({"step": "begin"}))
        .unwrap_err();
    assert!(refused.message().contains("Node 2 is down"), "{refused}");
    api.members.learners.clear();
    for (step, expected) in [
        ("begin", (2, true)),
        ("begin", (2, true)),
        ("finish", (1, false)),
    ] {
        api.own_ok("RotateCertificateAuthority", json!({"step": step}));
        assert_eq!(
            (trusted(&api).len(), trusted(&api).contains(&old)),
            expected
        );
    }
}
