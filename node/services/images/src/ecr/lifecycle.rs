//! Lifecycle policies: ECR's format, and which images a policy expires.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_bugs::{Bug, is_seeded};
use quorate_core::{Millis, State};
use quorate_resources::blobs::Digest;
use quorate_services_base::records::Record;
use serde::Deserialize;

use super::names::matches_wildcard;
use super::rows::{self, Image};
use super::usage::Usage;

/// ECR's limits, for a policy and for a pattern.
const RULES_MAX: usize = 50;
const WILDCARDS_MAX: usize = 4;
/// An image does not expire for this long after a push by digest, because its index may follow. The same holds after a new tag,
/// because a deployment may follow.
const FOLLOW_UP_MS: u64 = 3_600_000;
const DAY_MS: u64 = 86_400_000;

/// A valid policy, with its rules by priority.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LifecyclePolicy {
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    rule_priority: u32,
    #[serde(rename = "description")]
    _description: Option<String>,
    selection: Selection,
    action: Action,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Selection {
    tag_status: TagStatus,
    tag_prefix_list: Option<Vec<String>>,
    tag_pattern_list: Option<Vec<String>>,
    storage_class: Option<String>,
    count_type: CountType,
    count_unit: Option<String>,
    count_number: u32,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
enum TagStatus {
    Tagged,
    Untagged,
    Any,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "camelCase")]
enum CountType {
    ImageCountMoreThan,
    SinceImagePushed,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Action {
    r#type: String,
}

impl Selection {
    /// Whether the rule can match any tag. In a prefix, `*` is not a wildcard, and no tag contains it.
    fn can_match(&self) -> bool {
        !self
            .tag_prefix_list
            .iter()
            .flatten()
            .any(|it| it.contains('*'))
    }

    fn patterns(&self) -> BTreeSet<String> {
        let prefixes = self
            .tag_prefix_list
            .iter()
            .flatten()
            .map(|prefix| format!("{prefix}*"));
        prefixes
            .chain(self.tag_pattern_list.iter().flatten().cloned())
            .collect()
    }
}

impl LifecyclePolicy {
    /// Parses a policy with ECR's validation. Also rejects archival, expiry by last pull, and a rule that appears to keep images
    /// but matches none.
    pub fn parse(text: &str) -> Result<Self, Exception> {
        let invalid = |why: String| {
            Exception::invalid_parameter(format!(
                "Invalid parameter at 'LifecyclePolicyText' failed to satisfy constraint: 'Lifecycle policy validation failure: {why:.512}'"
            ))
        };
        let mut policy: Self = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| invalid(error.to_string()))?;
        policy.rules.sort_by_key(|rule| rule.rule_priority);
        if !(1..=RULES_MAX).contains(&policy.rules.len()) {
            return Err(invalid(format!(
                "a policy must have 1 to {RULES_MAX} rules"
            )));
        }
        policy.check_rules().map_err(invalid)?;
        Ok(policy)
    }

    /// Reports the first fault in the rules, which must be sorted by priority.
    fn check_rules(&self) -> Result<(), String> {
        let (mut priorities, mut selections) = (BTreeSet::from([0]), BTreeSet::new());
        for (rule, place) in self.rules.iter().zip(1..) {
            let priority = rule.rule_priority;
            let it = &rule.selection;
            let lists = it
                .tag_prefix_list
                .iter()
                .chain(&it.tag_pattern_list)
                .filter(|list| !list.is_empty())
                .count();
            let faults = [
                (
                    !priorities.insert(priority),
                    "rulePriority must be positive and unique",
                ),
                (
                    rule.action.r#type != "expire",
                    "only the action expire is supported",
                ),
                (
                    it.storage_class.as_ref().is_some_and(|it| it != "standard"),
                    "only the storageClass standard is supported",
                ),
                (it.count_number == 0, "countNumber must be positive"),
                (
                    it.count_unit.as_deref()
                        != (it.count_type == CountType::SinceImagePushed).then_some("days"),
                    "sinceImagePushed needs the countUnit days, and imageCountMoreThan takes none",
                ),
                (
                    lists != usize::from(it.tag_status == TagStatus::Tagged),
                    "the tagStatus tagged needs either tagPrefixList or tagPatternList, and the others take neither",
                ),
                (
                    it.tag_pattern_list
                        .iter()
                        .flatten()
                        .any(|it| it.matches('*').count() > WILDCARDS_MAX),
                    "a pattern can have at most four wildcards",
                ),
                (
                    !it.can_match()
                        && self.rules[place..]
                            .iter()
                            .any(|later| later.selection.tag_status != TagStatus::Untagged),
                    "a prefix with * matches no tag, so it keeps no image from later rules; use tagPatternList",
                ),
                (
                    it.tag_status == TagStatus::Any && place != self.rules.len(),
                    "a rule with the tagStatus any must have the highest rulePriority",
                ),
                (
                    !selections.insert((it.tag_status, &it.tag_prefix_list, &it.tag_pattern_list)),
                    "another rule selects the same tags",
                ),
            ];
            if let Some((_, why)) = faults.iter().find(|(is_wrong, _)| *is_wrong) {
                return Err(format!("in rule {priority}, {why}"));
            }
        }
        Ok(())
    }

    /// The images that the policy expires, each with its rule's priority.
    ///
    /// The first rule whose tags match an image decides it; later rules only count it. An image in an index, or an artifact whose subject
    /// exists, is neither counted nor expired.
    #[must_use]
    pub fn expired(
        &self,
        state: &State,
        repository: &str,
        usage: &Usage,
        now: Millis,
    ) -> BTreeMap<Digest, u32> {
        let is_independent = |image: &Record<Image>| {
            let has_subject = image
                .data
                .subject
                .as_ref()
                .is_some_and(|it| rows::get::<Image>(state, repository, it.as_str()).is_some());
            let is_waiting = image.data.was_pushed_by_digest
                && now.since_ms(image.data.pushed_at) < FOLLOW_UP_MS;
            image.parent(state).is_none() && !has_subject && !is_waiting
        };
        let mut images: Vec<_> = rows::all(state, repository)
            .filter(is_independent)
            .map(|it| (it.tag_names(state), it))
            .collect();
        images.sort_by_key(|(_, it)| Reverse(it.data.pushed_at));
        let (mut decided, mut expired) = (BTreeSet::new(), BTreeMap::new());
        for Rule {
            rule_priority,
            selection,
            ..
        } in &self.rules
        {
            let patterns = selection.patterns();
            let can_match = selection.can_match();
            let matching = images
                .iter()
                .filter(|(tags, _)| match selection.tag_status {
                    TagStatus::Any => true,
                    TagStatus::Untagged => tags.is_empty(),
                    TagStatus::Tagged => {
                        can_match
                            && patterns.iter().all(|pattern| {
                                tags.iter().any(|tag| matches_wildcard(pattern, tag))
                            })
                    }
                });
            for ((_, image), place) in matching.zip(1..) {
                let is_due = match selection.count_type {
                    CountType::ImageCountMoreThan => place > selection.count_number,
                    CountType::SinceImagePushed => {
                        now.since_ms(image.data.pushed_at)
                            > u64::from(selection.count_number) * DAY_MS
                    }
                };
                let is_settled = image
                    .data
                    .retagged_at
                    .is_none_or(|at| now.since_ms(at) >= FOLLOW_UP_MS);
                if decided.insert(&image.key)
                    && is_settled
                    && is_due
                    && (!usage.protects(image) || is_seeded(Bug::UsedImageExpired))
                {
                    expired.insert(image.data.digest.clone(), *rule_priority);
                }
            }
        }
        expired
    }
}
