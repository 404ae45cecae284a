//! Decides which variables point a container's AWS SDK at its cluster, and at its identity token. Does no I/O.

use std::collections::BTreeMap;

use super::identity_tokens::{FILE, MOUNT_POINT};
use crate::runtime::options::TaskOptions;

const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";

/// A container with one of these variables gets no endpoints.
const OWN_CHOICE: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_ENDPOINT_URL", TOKEN_FILE];

/// Removes the `added` variables that the image's own variables override. The lists of variables have the form `NAME=VALUE`.
pub(crate) fn yield_to_image(environment: &mut Vec<String>, added: &[String], of_image: &[String]) {
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let own = Vec::from_iter(of_image.iter().map(|it| name(it)));
    let chooses_itself = own.iter().any(|it| OWN_CHOICE.contains(&it.as_str()));
    environment
        .retain(|it| !(added.contains(&name(it)) && (chooses_itself || own.contains(&name(it)))));
}

/// Whether the container's SDK will exchange an identity token for the credentials of an AWS role.
pub(crate) fn wants_token(options: &TaskOptions, own: &BTreeMap<String, String>) -> bool {
    options.has_identity_token
        && own.contains_key("AWS_ROLE_ARN")
        && !own.contains_key(TOKEN_FILE)
        && !has_own_key(own)
}

/// A key in the variables outranks every role. It may be a key of AWS, so the container's calls are not redirected.
fn has_own_key(own: &BTreeMap<String, String>) -> bool {
    own.contains_key("AWS_ACCESS_KEY_ID")
}

/// The variables to add to the container's `own`. `url` is where the agent forwards calls.
pub(crate) fn variables(
    options: &TaskOptions,
    own: &BTreeMap<String, String>,
    url: &str,
) -> Vec<(String, String)> {
    let has_token = wants_token(options, own);
    let chooses_itself = OWN_CHOICE.iter().any(|it| own.contains_key(*it));
    // The token is exchanged at the STS of AWS.
    let services = options
        .service_endpoints
        .iter()
        .filter(|it| !chooses_itself && (!has_token || *it != "STS"));
    let endpoints = services.map(|it| (format!("AWS_ENDPOINT_URL_{it}"), url.to_owned()));
    let token = has_token.then(|| (TOKEN_FILE.to_owned(), format!("{MOUNT_POINT}/{FILE}")));
    endpoints
        .chain(token)
        .filter(|(name, _)| !own.contains_key(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_variables_of_a_container_win() {
        let options = TaskOptions {
            has_identity_token: true,
            service_endpoints: vec!["SSM".into(), "STS".into()],
            ..TaskOptions::default()
        };
        let added = |own: &[&str]| {
            let own = own
                .iter()
                .map(|it| ((*it).to_owned(), String::new()))
                .collect();
            Vec::from_iter(variables(&options, &own, "url").into_iter().map(|it| it.0))
        };
        assert_eq!(added(&[]), ["AWS_ENDPOINT_URL_SSM", "AWS_ENDPOINT_URL_STS"]);
        assert_eq!(added(&["AWS_ENDPOINT_URL_SSM"]), ["AWS_ENDPOINT_URL_STS"]);
        assert_eq!(
            added(&["AWS_ROLE_ARN"]),
            ["AWS_ENDPOINT_URL_SSM", TOKEN_FILE]
        );
        assert_eq!(added(&["AWS_ROLE_ARN", "AWS_ENDPOINT_URL"]), [TOKEN_FILE]);
        for own in ["AWS_ACCESS_KEY_ID", TOKEN_FILE] {
            assert!(added(&["AWS_ROLE_ARN", own]).is_empty());
        }
    }
}
