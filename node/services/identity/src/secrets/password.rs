//! GetRandomPassword.

use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;
use quorate_services_base::entropy;
use rand::RngExt as _;
use rand::distr::Alphanumeric;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::types::{GetRandomPasswordRequest, GetRandomPasswordResponse};

/// Secrets Manager's default password length.
const LENGTH: usize = 32;

pub(super) fn alphanumeric(length: usize) -> String {
    entropy::source()
        .sample_iter(Alphanumeric)
        .take(length)
        .map(char::from)
        .collect()
}

pub(super) fn generate(
    _: &Context<'_>,
    request: GetRandomPasswordRequest,
) -> Result<GetRandomPasswordResponse, Exception> {
    let excluded = request.exclude_characters.unwrap_or_default();
    let class = |is_excluded: Option<bool>, has: fn(&char) -> bool| -> Vec<char> {
        let all = (' '..='~').filter(has);
        all.filter(|one| is_excluded != Some(true) && !excluded.contains(*one))
            .collect()
    };
    let mut classes = vec![
        class(request.exclude_lowercase, char::is_ascii_lowercase),
        class(request.exclude_uppercase, char::is_ascii_uppercase),
        class(request.exclude_numbers, char::is_ascii_digit),
        class(request.exclude_punctuation, char::is_ascii_punctuation),
        class(Some(request.include_space != Some(true)), |one| *one == ' '),
    ];
    classes.retain(|class| !class.is_empty());
    let alphabet = classes.concat();
    if request.require_each_included_type == Some(false) {
        classes.clear();
    }
    let length = request
        .password_length
        .and_then(|length| usize::try_from(length).ok())
        .unwrap_or(LENGTH);
    if alphabet.is_empty() {
        return Err(Exception::invalid_parameter(
            "All characters have been excluded from selection.",
        ));
    }
    if length < classes.len() {
        return Err(Exception::invalid_parameter(
            "Password length is too short based on the required types.",
        ));
    }
    let mut random = entropy::source();
    let sources = classes
        .iter()
        .chain(std::iter::repeat(&alphabet))
        .take(length);
    let mut password: Vec<char> = sources
        .filter_map(|source| source.choose(&mut random).copied())
        .collect();
    password.shuffle(&mut random);
    Ok(GetRandomPasswordResponse {
        random_password: Some(password.into_iter().collect()),
    })
}
