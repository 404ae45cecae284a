//! One budget for the memory and time of a whole load. Aliases, variables, `include`, `extends` and env files each repeat text,
//! and multiply each other, so that no limit on a single file bounds the work.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use super::item::Result;

const BYTES_MAX: usize = 64 << 20;
/// What each value counts for, in addition to its text.
pub(super) const VALUE_BYTES: usize = 32;
/// What a mapping counts for, in addition to its members.
pub(super) const MAPPING_BYTES: usize = 512;
/// What a file, a mount or a port counts for. Such items are compared with each other, or with the disk.
pub(super) const ITEM_BYTES: usize = 16 << 10;
/// This many bytes that are only scanned, or copied for a moment, count as one byte that is kept.
const SCANNED_PER_BYTE: usize = 16;

/// Clones spend from the same budget.
#[derive(Clone, Default)]
pub(super) struct Budget(Arc<AtomicUsize>);

impl Budget {
    /// A separate budget, from which as much has been spent as from this one.
    pub(super) fn fork(&self) -> Self {
        Self(Arc::new(self.0.load(Ordering::Relaxed).into()))
    }

    pub(super) fn keep(&self, bytes: usize) -> Result<()> {
        let bytes = bytes.min(BYTES_MAX + 1);
        if self.0.fetch_add(bytes, Ordering::Relaxed) + bytes > BYTES_MAX {
            return Err(format!(
                "the project expands to more than {} MiB; repeat less through aliases, variables, include, extends and env_file",
                BYTES_MAX >> 20
            ));
        }
        Ok(())
    }

    pub(super) fn scan(&self, bytes: usize) -> Result<()> {
        self.keep(bytes / SCANNED_PER_BYTE)
    }
}

/// What a value counts for. Each value in it also counts its key path, which is kept for error messages.
pub(super) fn size(value: &Value, path_bytes: usize) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(|it| size(it, path_bytes)).sum(),
        Value::Object(members) => {
            let each = members
                .iter()
                .map(|(key, it)| size(it, path_bytes + key.len()));
            MAPPING_BYTES + each.sum::<usize>()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    VALUE_BYTES + path_bytes + content
}

#[cfg(test)]
mod tests {
    use crate::tests::project;

    fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
        (0..count).map(|number| line(number) + "\n").collect()
    }

    fn services(body: &str) -> String {
        let each = lines(100, |n| format!("  s{n}: {{image: app, {body}}}"));
        format!("services:\n{each}")
    }

    #[test]
    fn every_way_to_repeat_text_ends_at_the_budget() {
        let aliases = format!(
            "x-a: &a [{}]\nx-b: [{}]",
            "1,".repeat(500),
            "*a,".repeat(500)
        );
        let large = format!("LARGE={}\n", "x".repeat(60_000));
        let copies = lines(200, |n| format!("V{n}=$LARGE"));
        let files = [
            ("aliases.yaml", &*aliases),
            (".env", &large),
            ("copies.env", &copies),
            ("empty.env", ""),
        ];
        let list = |name: &str, count, item: &str| {
            let items = lines(count, |n| {
                format!("  - {}", item.replace('#', &n.to_string()))
            });
            format!(
                "x-list: &list\n{items}{}",
                services(&format!("{name}: *list"))
            )
        };
        let cases = [
            format!("include: [{}]", "aliases.yaml,".repeat(1500)),
            format!("? {}\n: [{}]", "k".repeat(200_000), "1,".repeat(200_000)),
            format!("x-copies: [{}]", "$LARGE,".repeat(5000)),
            services("env_file: copies.env"),
            list("env_file", 1000, "empty.env"),
            list("links", 1000, "s#"),
            list("volumes", 1000, "./a#:/a#"),
            list("ports", 1000, "1-65535:1-65535"),
        ];
        for case in cases {
            let error = project(&case, &files).err().unwrap_or_default();
            assert!(
                error.contains("more than 64 MiB"),
                "{case:.60}: {error:.200}"
            );
        }
    }

    #[test]
    fn keys_within_keys_are_refused() {
        let text = format!("x-a: {}a: 1{}}}", "{".repeat(34), "}: 1".repeat(33));
        let error = project(&text, &[]).err().unwrap_or_default();
        assert!(
            error.contains("a key cannot be a list or a mapping"),
            "{error}"
        );
    }

    #[test]
    fn a_hundred_services_can_extend_one_large_file() {
        let labels = lines(200, |n| format!("label{n}: value,")).replace('\n', " ");
        let base = services(&format!("labels: {{{labels}}}"));
        let text = services("extends: {file: base.yaml, service: s0}");
        let loaded = project(&text, &[("base.yaml", &base)]);
        assert_eq!(loaded.map(|it| it.services.len()), Ok(100));
    }

    #[test]
    fn a_hundred_services_with_many_variables_and_mounts_fit() {
        let variables = lines(300, |n| format!("VARIABLE_NUMBER_{n}=the-value-of-{n}"));
        let mounts = lines(10, |n| format!("/host/{n}:/data/{n},")).replace('\n', "");
        let text = services(&format!("env_file: [.env, .env], volumes: [{mounts}]"));
        let loaded = project(&text, &[(".env", &variables)]);
        assert_eq!(loaded.map(|it| it.services.len()), Ok(100));
    }
}
