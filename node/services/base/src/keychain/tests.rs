//! Tests that a secret decrypts only with its key file and name, and that a key file is created once and is readable only by its owner.

#![allow(clippy::unwrap_used)]
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::entropy;

fn keychain(byte: u8) -> Keychain {
    Keychain::new([byte; KEY_BYTES])
}

#[test]
fn what_is_sealed_opens_with_the_same_key_file_and_under_its_name_only() {
    let sealed = keychain(1).seal("AKIA1", "secret", entropy::bytes());
    assert_eq!(keychain(1).open("AKIA1", &sealed), Ok("secret".to_owned()));
    assert_eq!(keychain(1).open("AKIA2", &sealed), Err(NotOpened));
    assert_eq!(keychain(2).open("AKIA1", &sealed), Err(NotOpened));
    for at in 0..sealed.bytes.len() {
        let mut damaged = sealed.clone();
        damaged.bytes[at] ^= 1;
        assert_eq!(
            keychain(1).open("AKIA1", &damaged),
            Err(NotOpened),
            "byte {at}"
        );
    }
    let short = Sealed {
        bytes: vec![0; 23],
        ..sealed
    };
    assert_eq!(keychain(1).open("AKIA1", &short), Err(NotOpened));
}

#[test]
fn a_secret_is_sealed_in_another_way_each_time() {
    let seal = || keychain(1).seal("AKIA1", "secret", entropy::bytes());
    let (first, second) = (seal(), seal());
    assert_ne!(first, second);
    let holds = |sealed: &Sealed| sealed.bytes.windows(6).any(|six| six == b"secret");
    assert!(!holds(&first) && !holds(&second));
    assert!(!format!("{first:?}").contains("115"), "{first:?}");
}

#[test]
fn purposes_and_key_files_are_told_apart() {
    assert_ne!(keychain(1).derive("a"), keychain(1).derive("b"));
    assert_ne!(keychain(1).derive("a"), keychain(2).derive("a"));
    assert_ne!(keychain(1).fingerprint(), keychain(2).fingerprint());
    assert_eq!(keychain(1).fingerprint().len(), FINGERPRINT_DIGITS);
}

#[test]
fn a_key_file_is_made_once_and_for_its_reader_only() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret.key");
    assert!(matches!(
        Keychain::load(&path),
        Err(KeyFileError::Missing { .. })
    ));
    let made = Keychain::load_or_make(&path).unwrap();
    let again = Keychain::load_or_make(&path).unwrap();
    assert_eq!(made.fingerprint(), again.fingerprint());
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o7777, 0o600);
}

#[test]
fn a_key_file_that_others_can_read_or_that_is_none_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret.key");
    Keychain::load_or_make(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    let refused = Keychain::load_or_make(&path).err().unwrap().to_string();
    assert!(
        refused.contains("0640") && refused.contains("chmod 600"),
        "{refused}"
    );
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    for text in ["", "00", &"x".repeat(64), &"0".repeat(65)] {
        fs::write(&path, text).unwrap();
        let refused = Keychain::load_or_make(&path);
        assert!(
            matches!(refused, Err(KeyFileError::Malformed { .. })),
            "{text}"
        );
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}
