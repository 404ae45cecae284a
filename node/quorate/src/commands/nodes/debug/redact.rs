//! Removes from a bundle whatever can hold a secret.

use serde_json::Value;

const REMOVED: &str = "[removed]";
/// Settings, and members of API responses. Every text below one of them is removed, except the `name` of a name-value pair.
const SENSITIVE: [&str; 21] = [
    "https-proxy",
    "blob-s3-key",
    "join",
    "access-key",
    "registry-auth",
    "hooks",
    "provider",
    "s3-endpoint",
    "environment",
    "command",
    "entryPoint",
    "dockerLabels",
    "options",
    "driverOpts",
    "labels",
    "tags",
    "hookDetails",
    "statusReason",
    "error",
    "credentialSpecs",
    "properties",
];

pub(super) fn json(value: &mut Value) {
    walk(value, false, false);
}

fn walk(value: &mut Value, is_sensitive: bool, is_item: bool) {
    match value {
        Value::String(text) if is_sensitive => REMOVED.clone_into(text),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| walk(item, is_sensitive, true)),
        Value::Object(members) => {
            for (name, member) in members
                .iter_mut()
                .filter(|(name, _)| !is_item || *name != "name")
            {
                walk(
                    member,
                    is_sensitive || SENSITIVE.contains(&name.as_str()),
                    false,
                );
            }
        }
        _ => {}
    }
}

/// Removes join tokens, the credentials in URLs, and the output of health checks.
pub(super) fn text(text: &str) -> String {
    let is_delimiter = |one: char| one.is_whitespace() || one == '"';
    let word = |word: &str| match (word.find("qrt1."), word.find("://").zip(word.rfind('@'))) {
        (Some(at), _) => format!(
            "{}{REMOVED}{}",
            &word[..at],
            &word[word.trim_end_matches(is_delimiter).len()..]
        ),
        (_, Some((scheme, at))) if scheme < at => {
            format!("{}{REMOVED}{}", &word[..scheme + 3], &word[at..])
        }
        _ => word.to_owned(),
    };
    let words = |part: &str| String::from_iter(part.split_inclusive(is_delimiter).map(word));
    let line = |line: &str| match [" output=", "\"output\":"]
        .into_iter()
        .find_map(|field| line.split_once(field))
    {
        Some((before, _)) => format!("{} output={REMOVED}\n", words(before)),
        None => words(line),
    };
    text.split_inclusive('\n').map(line).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_go_and_names_stay() {
        let mut value = json!({"access-key": ["A:s"], "hooks": {"name": "s"}, "containers": [{"image": "web", "environment": [{"name": "KEY", "value": "s"}]}]});
        json(&mut value);
        assert_eq!(
            value,
            json!({"access-key": [REMOVED], "hooks": {"name": REMOVED}, "containers": [{"image": "web", "environment": [{"name": "KEY", "value": REMOVED}]}]})
        );
        assert_eq!(
            text("join=\"qrt1.agent.s@a:1\" at https://me:s@host/x\nfailed output=s s\n"),
            "join=\"[removed]\" at https://[removed]@host/x\nfailed output=[removed]\n"
        );
        assert_eq!(
            text("checked qrt1.agent.s output=s\n"),
            "checked [removed] output=[removed]\n"
        );
    }
}
