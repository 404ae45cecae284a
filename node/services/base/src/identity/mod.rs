//! The stored facts about principals that authorization reads: users, groups, roles, policies and the times of access keys.

pub mod key_times;
pub mod presets;
pub mod provider;
pub mod rows;
mod statement;

use std::ops::RangeInclusive;

use sha2::{Digest as _, Sha256};

/// The characters of IAM's ids.
pub const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// A user id in IAM's format: `AIDA` and sixteen letters and digits. The same name always gives the same id.
pub fn user_id(user: &str) -> String {
    let digest = Sha256::digest(user);
    let letters = digest.iter().take(16);
    let letters =
        letters.map(|byte| char::from(ID_ALPHABET[usize::from(*byte) % ID_ALPHABET.len()]));
    format!("AIDA{}", letters.collect::<String>())
}

/// Whether `name` has an allowed length, and contains only letters, digits and `+=,.@_-`.
pub fn is_iam_name(name: &str, length: RangeInclusive<usize>) -> bool {
    let is_fit = |c: char| c.is_ascii_alphanumeric() || "+=,.@_-".contains(c);
    length.contains(&name.len()) && name.chars().all(is_fit)
}
