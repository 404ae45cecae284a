//! Fuzz targets for the parsers that read what strangers and users send. `seeds/` has one valid input for each.

use std::sync::{Arc, LazyLock};

use quorate_aws::policy::{Keys, Policy, PolicyKind, Request, evaluate};
use quorate_aws::sigv4::{Head, Verifier};
use quorate_pki::JoinToken;

/// Panics if it finds a fault. Returns whether the parser got to the end of its input.
pub type Target = fn(&[u8]) -> bool;

/// Every target, by name.
pub const TARGETS: [(&str, Target); 3] = [("policy", policy), ("token", token), ("sigv4", sigv4)];

/// The first line is a document. The others are an action, a resource, and condition keys as `NAME=VALUE`.
fn policy(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.lines();
    let [document, action, resource] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let mut keys = Keys::default();
    lines
        .filter_map(|line| line.split_once('='))
        .for_each(|(name, value)| keys.add(name, value));
    let request = Request {
        action,
        resource,
        keys: &keys,
        principals: &[resource],
    };
    let parsed =
        [PolicyKind::Identity, PolicyKind::Trust].map(|kind| Policy::parse(document, kind));
    for policy in parsed.iter().flatten() {
        let is_allowed = matches!(
            evaluate([("", policy)], &request),
            quorate_aws::policy::Decision::Allowed(..)
        );
        // Authorization skips the evaluation for such a policy.
        assert!(
            is_allowed
                || !policy.allows_everything()
                || policy.denies_anything()
                || parsed[0].is_err()
        );
    }
    parsed.iter().any(Result::is_ok)
}

fn token(bytes: &[u8]) -> bool {
    let Ok(token) = String::from_utf8_lossy(bytes).parse::<JoinToken>() else {
        return false;
    };
    let text = token.to_string();
    assert_eq!(
        text.parse::<JoinToken>()
            .map(|again| again.to_string())
            .ok()
            .as_ref(),
        Some(&text)
    );
    assert!(
        !text.contains(|c: char| c.is_whitespace() || c.is_control() || "$`'\";&|<>".contains(c)),
        "a token is pasted into a shell: {text}"
    );
    true
}

/// The first line is a URI, and the others are headers. No input has the signature of the key, so none may be accepted.
fn sigv4(bytes: &[u8]) -> bool {
    static VERIFIER: LazyLock<Verifier> = LazyLock::new(|| {
        let key = "AKIAEXAMPLE000000000:a-long-random-secret"
            .parse()
            .expect("a key pair");
        Verifier::new(
            "us-east-1".to_owned(),
            "000000000000".to_owned(),
            &[key],
            Arc::new(|_, _| None),
            ["ecs"],
        )
    });
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let mut request = http::Request::post(lines.next().unwrap_or_default());
    for line in lines {
        if let Some(colon) = line.iter().position(|byte| *byte == b':') {
            request = request.header(&line[..colon], line[colon + 1..].trim_ascii());
        }
    }
    let Ok(request) = request.body(()) else {
        return false;
    };
    let now = "2026-01-01T00:00:00Z".parse().expect("a time");
    let refusal = VERIFIER
        .verify(&Head::of(&request.into_parts().0), b"{}", now)
        .expect_err("a forged request was accepted");
    refusal.message().contains("does not match")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_gets_through_its_parser_and_no_prefix_of_it_panics() {
        for (name, target) in TARGETS {
            let seed =
                std::fs::read(format!("{}/seeds/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
            assert!(target(&seed), "{name}");
            assert!(
                (0..seed.len()).filter(|end| !target(&seed[..*end])).count() > 1,
                "{name}"
            );
        }
    }
}
