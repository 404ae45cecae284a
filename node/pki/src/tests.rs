//! Tests certificate verification across CA rotations and clock skew, and the parsing of join tokens.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::verify::verify_node;
use super::*;

const NOW: Duration = Duration::from_secs(1_800_000_000);
const DAY: Duration = Duration::from_secs(86_400);

fn rotated(times: u8) -> Authorities {
    let seeds: Vec<Seed> = (1..=times).map(|number| [number; 32]).collect();
    Authorities::new(&[100; 32], &seeds, seeds.len())
}

fn issued(by: &Authorities, subject: Subject<'_>) -> Chain {
    by.issue(&PrivateKey::from_seed(&[0; 32]).public(), subject, NOW)
}

fn as_server(chain: &Chain, trusting: &Authorities) -> Result<(), VerifyError> {
    verify_node(
        &chain[0],
        &chain[1..],
        &trusting.trusted_fingerprints(),
        UnixTime::since_unix_epoch(NOW),
    )
}

#[test]
fn only_a_node_certificate_serves_the_peer_port() {
    let authority = rotated(0);
    let node = issued(&authority, Subject::Node(17));
    assert_eq!(
        (as_server(&node, &authority), node_id(&node[0])),
        (Ok(()), Some(17))
    );
    let names = ["n1.node.quorate".to_owned(), "10.0.0.1".to_owned()];
    for subject in [Subject::Agent, Subject::Api(&names)] {
        let chain = issued(&authority, subject);
        assert!(as_server(&chain, &authority).is_err() && node_id(&chain[0]).is_none());
    }
    assert!(
        verify_client(
            &issued(&authority, Subject::Api(&names)),
            authority.fingerprint(),
            NOW
        )
        .is_err()
    );
}

#[test]
fn a_machine_that_missed_five_rotations_still_verifies_nodes() {
    let trusting = rotated(0);
    assert_eq!(
        as_server(&issued(&rotated(5), Subject::Node(1)), &trusting),
        Ok(())
    );
    assert_eq!(
        as_server(&issued(&rotated(6), Subject::Node(1)), &trusting),
        Err(VerifyError::OtherAuthority)
    );
    assert_eq!(
        as_server(&issued(&trusting, Subject::Node(1)), &rotated(1)),
        Err(VerifyError::OtherAuthority)
    );
}

#[test]
fn appending_the_trusted_ca_to_a_foreign_chain_does_not_help() {
    let (ours, theirs) = (rotated(0), Authorities::new(&[9; 32], &[], 0));
    let mut chain = issued(&theirs, Subject::Node(1));
    chain.extend(issued(&ours, Subject::Agent));
    assert!(
        as_server(&chain, &ours).is_err()
            && verify_client(&chain, ours.fingerprint(), NOW).is_err()
    );
}

#[test]
fn a_clock_that_is_off_by_more_than_a_day_is_named() {
    let authority = rotated(0);
    let at = |now| {
        verify_client(
            &issued(&authority, Subject::Agent),
            authority.fingerprint(),
            now,
        )
    };
    assert_eq!((at(NOW - DAY), at(NOW + DAY)), (Ok(()), Ok(())));
    assert_eq!(at(NOW + 2 * DAY), Err(VerifyError::Clock("has expired")));
    assert_eq!(
        at(NOW - 2 * DAY),
        Err(VerifyError::Clock("is not valid yet"))
    );
}

#[test]
fn a_token_prints_as_it_parses_and_a_part_of_one_is_refused() {
    let text = format!(
        "qrt1.agent-web_1.{}.{}.{}.1800000000.3@10.0.0.1:6571,[::1]:6571",
        "a".repeat(16),
        "b".repeat(32),
        "c".repeat(64)
    );
    let token: JoinToken = text.parse().unwrap();
    assert_eq!(
        (token.to_string(), &token.role),
        (text.clone(), &MachineRole::Agent("web_1".to_owned()))
    );
    assert!(!format!("{token:?}").contains(&token.secret));
    for wrong in [
        &text[..100],
        &text[1..],
        &text.replace("agent-web_1", "agent-"),
        &text.replace(":6571", ""),
        &format!("{text};x"),
        "",
    ] {
        assert_eq!(wrong.parse::<JoinToken>(), Err(TokenError), "{wrong}");
    }
}
