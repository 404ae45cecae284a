//! Parses `terraform.txt`, the table of supported Terraform resources. The file's header describes its format.

use std::sync::LazyLock;

use regex::Regex;

use super::SupportLevel;

pub(super) static TABLE: LazyLock<Table> =
    LazyLock::new(|| Table::parse(include_str!("terraform.txt")).expect("a test parses it"));

#[derive(Default)]
pub(super) struct Table {
    pub(super) entries: Vec<Entry>,
    advice: Vec<(&'static str, &'static str)>,
}

#[derive(Default)]
pub(super) struct Entry {
    pub(super) types: Vec<&'static str>,
    pub(super) operation: Option<(&'static str, &'static str)>,
    pub(super) rules: Vec<Rule>,
    pub(super) computed: Vec<&'static str>,
    pub(super) outputs: Vec<&'static str>,
}

pub(super) struct Rule {
    pub(super) verdict: SupportLevel,
    pub(super) path: &'static str,
    /// The pattern, and whether it is negated.
    pub(super) pattern: Option<(Regex, bool)>,
    pub(super) note: &'static str,
}

impl Table {
    fn parse(source: &'static str) -> Option<Self> {
        let mut table = Self::default();
        for line in source
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            if let Some(detail) = line.strip_prefix("  ") {
                table.entries.last_mut()?.add(detail)?;
            } else if let Some((types, operation)) = line.split_once(" = ") {
                table.entries.push(Entry {
                    types: types.split(' ').collect(),
                    operation: operation.split_once(':'),
                    ..Entry::default()
                });
            } else {
                table.advice.push(line.split_once(" > ")?);
            }
        }
        Some(table)
    }

    pub(super) fn advice(&self, kind: &str) -> &'static str {
        let found = self.advice.iter().find(|(prefixes, _)| {
            prefixes
                .split(' ')
                .any(|prefix| kind.trim_start_matches("data.").starts_with(prefix))
        });
        found.map_or("Keep it in AWS, or remove it.", |(_, text)| text)
    }
}

impl Entry {
    fn add(&mut self, line: &'static str) -> Option<()> {
        let (head, note) = line.split_once(": ").unwrap_or((line, ""));
        let mut words = head.split(' ');
        match words.next()? {
            "computed" => self.computed.extend(words),
            "output" => self.outputs.extend(words),
            kind @ ("refused" | "stored" | "unchecked") => {
                for condition in words {
                    let (path, pattern) = match condition.split_once('=') {
                        Some((path, pattern)) => (
                            path.trim_end_matches('!'),
                            Some((
                                Regex::new(&format!("(?s)^(?:{pattern})$")).ok()?,
                                path.ends_with('!'),
                            )),
                        ),
                        None => (condition, None),
                    };
                    self.rules.push(Rule {
                        verdict: match kind {
                            "refused" => SupportLevel::Refused,
                            "stored" => SupportLevel::NoEffect,
                            _ => SupportLevel::NotChecked,
                        },
                        path,
                        pattern,
                        note,
                    });
                }
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Service;

    #[test]
    fn every_operation_is_one_of_aws() {
        for (service, name) in TABLE.entries.iter().filter_map(|it| it.operation) {
            assert!(
                Service::all().any(|it| it.name() == service
                    && it.model().is_some_and(|model| model.is_of_aws(name))),
                "{service}:{name}"
            );
        }
    }
}
