//! Invariant I2 (linearizability), second part: a read returns the last value written at or before the log index of its response.
//!
//! A *register* is a tag, or a service's desired count and task definition. A write takes effect after the highest index known
//! when it was sent, and no later than the index of its response. A write without a response may take effect at any later index.
//! A read may return a write's value unless another write definitely came between them. The check needs only sorting, so it
//! handles millions of calls in seconds.

use std::collections::{BTreeMap, HashMap};

use quorate_core::ids::NodeId;
use serde_json::Value;

use super::{Context, Invariant, Seen};
use crate::history::{Call, Outcome, What, last_part};

/// Collects the reads and writes of every register, and checks the reads when the run ends.
#[derive(Default)]
pub struct Registers {
    newest: u64,
    /// The pending calls, each with the highest log index known when it was sent.
    open: HashMap<u64, (Call, u64)>,
    registers: BTreeMap<String, RegisterHistory>,
}

/// All writes and reads of one register.
#[derive(Default)]
struct RegisterHistory {
    writes: Vec<Write>,
    reads: Vec<Read>,
}

struct Write {
    value: String,
    /// The write took effect after this log index.
    after: u64,
    /// The write took effect at or before this log index.
    until: u64,
}

struct Read {
    value: Option<String>,
    index: u64,
    call: u64,
    node: NodeId,
    at_us: u64,
}

/// A write or read of a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RegisterOp {
    Write(String),
    /// The value that was read, or `None` if the register was unset.
    Read(Option<String>),
}

impl Invariant for Registers {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => {
                if let Some(call) = Call::begun(event) {
                    self.open.insert(call.id, (call, self.newest));
                } else if let What::Unknown { call } = &event.what
                    && let Some((call, after)) = self.open.remove(call)
                {
                    self.on_response(&call, after);
                } else if let What::NotSent { call } = &event.what {
                    self.open.remove(call);
                }
            }
            Seen::Answer(call) => {
                if let Some((_, after)) = self.open.remove(&call.id) {
                    self.on_response(call, after);
                }
                self.newest = self.newest.max(call.index.unwrap_or_default());
            }
            Seen::Status(_) => {}
            Seen::Ended => self.check(context),
        }
    }
}

impl Registers {
    fn on_response(&mut self, call: &Call, after: u64) {
        for (register, op) in register_ops(call) {
            match (op, call.index) {
                // The write added no log entry, so the register already had this value. Treat the write as a read.
                (RegisterOp::Write(value), Some(index)) if index <= after => {
                    self.read(&register, Some(value), index, call);
                }
                (RegisterOp::Write(value), until) => {
                    let until = until.unwrap_or(u64::MAX);
                    let register = self.registers.entry(register).or_default();
                    register.writes.push(Write {
                        value,
                        after,
                        until,
                    });
                }
                (RegisterOp::Read(value), Some(index)) => self.read(&register, value, index, call),
                (RegisterOp::Read(_), None) => {}
            }
        }
    }

    fn read(&mut self, register: &str, value: Option<String>, index: u64, call: &Call) {
        let read = Read {
            value,
            index,
            call: call.id,
            node: call.node,
            at_us: call.ended_us,
        };
        let register = self.registers.entry(register.to_owned()).or_default();
        register.reads.push(read);
    }

    fn check(&mut self, context: &mut Context<'_>) {
        for (call, after) in std::mem::take(&mut self.open).into_values() {
            self.on_response(&call, after);
        }
        for (name, register) in std::mem::take(&mut self.registers) {
            check(&name, register, context);
        }
    }
}

/// The `(after, until)` index ranges of all writes of one value, sorted by `after`. Each `until` is the running maximum.
struct Spans(Vec<(u64, u64)>);

impl Spans {
    fn of(mut spans: Vec<(u64, u64)>) -> Self {
        spans.sort_unstable();
        let mut longest = 0;
        for (_, until) in &mut spans {
            longest = longest.max(*until);
            *until = longest;
        }
        Self(spans)
    }

    /// Whether any of the writes can have taken effect after `floor` and at or before `index`.
    fn reach(&self, index: u64, floor: u64) -> bool {
        let begun = self.0.partition_point(|(after, _)| *after < index);
        begun > 0 && self.0[begun - 1].1 > floor
    }
}

fn check(name: &str, mut register: RegisterHistory, context: &mut Context<'_>) {
    let mut by_value: HashMap<&str, Vec<(u64, u64)>> = HashMap::new();
    for write in &register.writes {
        let spans = by_value.entry(&write.value).or_default();
        spans.push((write.after, write.until));
    }
    let by_value: HashMap<&str, Spans> = by_value
        .into_iter()
        .map(|(value, spans)| (value, Spans::of(spans)))
        .collect();
    let mut done: Vec<(u64, u64)> = register
        .writes
        .iter()
        .map(|write| (write.until, write.after))
        .collect();
    done.sort_unstable();
    register.reads.sort_by_key(|read| read.index);
    // Some write definitely took effect after `floor`, so all values written up to `floor` have been overwritten.
    let (mut next, mut floor) = (0, None);
    for read in &register.reads {
        while let Some((until, after)) = done.get(next).filter(|(until, _)| *until <= read.index) {
            debug_assert!(until > after, "a write without an effect is a read");
            floor = floor.max(Some(*after));
            next += 1;
        }
        context.count_check();
        let is_possible = match &read.value {
            None => floor.is_none(),
            Some(value) => by_value
                .get(value.as_str())
                .is_some_and(|spans| spans.reach(read.index, floor.unwrap_or_default())),
        };
        if !is_possible {
            context.at_us = read.at_us;
            let text = format!(
                "call {} read {name} at index {} as {:?}, but {}",
                read.call,
                read.index,
                read.value.as_deref().unwrap_or_default(),
                why_not(read, &by_value)
            );
            context.broken(read.node, text);
        }
    }
}

fn why_not(read: &Read, by_value: &HashMap<&str, Spans>) -> String {
    let Some(value) = &read.value else {
        return "a value had already been written".to_owned();
    };
    match by_value.get(value.as_str()) {
        None => "that value was never written".to_owned(),
        Some(spans) if spans.0[0].0 >= read.index => "that value was written only later".to_owned(),
        Some(_) => "that value had been overwritten".to_owned(),
    }
}

/// The register operations of a call, each with its register's name.
pub(super) fn register_ops(call: &Call) -> Vec<(String, RegisterOp)> {
    let is_refused = matches!(call.outcome, Outcome::Answered { .. }) && call.output().is_none();
    if is_refused && call.is_void() {
        return Vec::new();
    }
    match call.operation.as_str() {
        "TagResource" => tags(
            &call.body,
            |value| RegisterOp::Write(value.to_owned()),
            call,
        ),
        "ListTagsForResource" => call.output().map_or_else(Vec::new, |output| {
            let mut found = tags(
                output,
                |value| RegisterOp::Read(Some(value.to_owned())),
                call,
            );
            if found.is_empty() {
                found.push((tag(call, REGISTER), RegisterOp::Read(None)));
            }
            found
        }),
        "CreateService" | "UpdateService" => {
            let name = match call.text("serviceName") {
                "" => call.text("service"),
                name => name,
            };
            let desired_state = desired_state(&call.body);
            desired_state
                .map(|desired_state| (service(call, name), RegisterOp::Write(desired_state)))
                .into_iter()
                .collect()
        }
        "DescribeServices" => {
            let services = call
                .output()
                .and_then(|output| output["services"].as_array());
            let shown = services.into_iter().flatten().filter_map(|one| {
                let name = one["serviceName"].as_str()?;
                Some((service(call, name), RegisterOp::Read(desired_state(one))))
            });
            shown.collect()
        }
        _ => Vec::new(),
    }
}

/// The key of the tag that test clients use as a register. Other tags are not checked.
pub const REGISTER: &str = "register";

fn tag(call: &Call, key: &str) -> String {
    format!("tag {key} of {}", last_part(call.text("resourceArn")))
}

fn tags(of: &Value, op: impl Fn(&str) -> RegisterOp, call: &Call) -> Vec<(String, RegisterOp)> {
    let tags = of["tags"].as_array().into_iter().flatten();
    let registers = tags.filter(|one| one["key"] == REGISTER);
    registers
        .filter_map(|one| Some((tag(call, REGISTER), op(one["value"].as_str()?))))
        .collect()
}

fn service(call: &Call, name: &str) -> String {
    let cluster = match call.text("cluster") {
        "" => "default",
        cluster => last_part(cluster),
    };
    format!("service {cluster}/{}", last_part(name))
}

/// A service's register value: its desired count and task definition. `None` unless both are present.
fn desired_state(of: &Value) -> Option<String> {
    let definition = last_part(of["taskDefinition"].as_str()?);
    Some(format!("{} of {definition}", of["desiredCount"].as_u64()?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn harness() -> Harness {
        Harness::new(Registers::default())
    }

    fn write(value: &str) -> Value {
        json!({ "resourceArn": "cluster/c0", "tags": [{ "key": REGISTER, "value": value }] })
    }

    fn tell(harness: &mut Harness, value: &str, index: u64) {
        harness.complete_call(1, "TagResource", write(value), index, json!({}));
    }

    fn observe(harness: &mut Harness, value: Option<&str>, index: u64) {
        let tags = value.map(|value| json!({ "key": REGISTER, "value": value }));
        let tags: Vec<Value> = tags.into_iter().collect();
        let asked = json!({ "resourceArn": "cluster/c0" });
        harness.complete_call(
            2,
            "ListTagsForResource",
            asked,
            index,
            json!({ "tags": tags }),
        );
    }

    #[test]
    fn the_last_value_is_right_and_so_is_one_that_may_come_late() {
        let mut harness = harness();
        observe(&mut harness, None, 1);
        tell(&mut harness, "a", 3);
        harness.call(1, "TagResource", write("lost"));
        observe(&mut harness, Some("a"), 4);
        observe(&mut harness, Some("lost"), 7);
        tell(&mut harness, "b", 9);
        observe(&mut harness, Some("b"), 9);
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn of_two_that_overlap_either_may_be_the_last() {
        let mut harness = harness();
        let calls = ["a", "b"].map(|value| harness.call(1, "TagResource", write(value)));
        calls
            .into_iter()
            .for_each(|call| harness.answer_at(call, 5, json!({})));
        observe(&mut harness, Some("a"), 6);
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn a_value_that_was_replaced_is_found() {
        let mut harness = harness();
        tell(&mut harness, "a", 3);
        tell(&mut harness, "b", 5);
        observe(&mut harness, Some("a"), 6);
        harness.end();
        harness.assert_broken("had been overwritten");
    }

    #[test]
    fn a_lost_write_is_found() {
        let mut harness = harness();
        tell(&mut harness, "a", 3);
        observe(&mut harness, None, 6);
        harness.end();
        harness.assert_broken("a value had already been written");
    }

    #[test]
    fn a_value_that_nobody_wrote_is_found() {
        let mut harness = harness();
        observe(&mut harness, Some("ghost"), 6);
        harness.end();
        harness.assert_broken("was never written");
    }

    #[test]
    fn a_refused_write_has_no_effect_and_its_value_is_found() {
        let mut harness = harness();
        let call = harness.call(1, "TagResource", write("a"));
        harness.answer(call, 400, json!({ "__type": "ClientException" }));
        observe(&mut harness, Some("a"), 6);
        harness.end();
        harness.assert_broken("was never written");
    }

    #[test]
    fn a_stale_desired_count_is_found() {
        let spec = |count: u64| json!({ "service": "web", "desiredCount": count, "taskDefinition": "web:1" });
        let shown = |count: u64| json!({ "services": [{ "serviceName": "web", "desiredCount": count, "taskDefinition": "x/web:1" }] });
        let mut harness = harness();
        harness.complete_call(1, "UpdateService", spec(2), 3, json!({}));
        harness.complete_call(2, "DescribeServices", json!({}), 4, shown(2));
        harness.complete_call(1, "UpdateService", spec(4), 6, json!({}));
        harness.complete_call(2, "DescribeServices", json!({}), 7, shown(2));
        harness.end();
        harness.assert_broken("service default/web at index 7");
    }

    /// Compares the check with a brute-force search over all orders of three writes.
    #[test]
    fn the_check_agrees_with_brute_force() {
        let spans = [(0, 3), (1, 4), (2, 5), (3, u64::MAX)];
        for chosen in 0..4_usize.pow(3) {
            let pick = |place: u32| spans[(chosen / 4_usize.pow(place)) % 4];
            let writes: Vec<(u64, u64)> = (0..3).map(pick).collect();
            for (value, index) in (0..3).flat_map(|value| (1..=6).map(move |index| (value, index)))
            {
                let mut broken = Vec::new();
                let register = RegisterHistory {
                    writes: (0..3)
                        .map(|place| Write {
                            value: place.to_string(),
                            after: writes[place].0,
                            until: writes[place].1,
                        })
                        .collect(),
                    reads: vec![Read {
                        value: Some(value.to_string()),
                        index,
                        call: 1,
                        node: NodeId(1),
                        at_us: 1,
                    }],
                };
                let mut context = Context {
                    at_us: 1,
                    reached: 0,
                    invariant: "it",
                    broken: &mut broken,
                    looked: &mut 0,
                };
                check("x", register, &mut context);
                let expected = any_place(&writes, value, index);
                assert_eq!(broken.is_empty(), expected, "{writes:?} {value} {index}");
            }
        }
    }

    /// Whether the writes can be given log indexes such that write number `value` is the last one at or before `index`.
    fn any_place(writes: &[(u64, u64)], value: usize, index: u64) -> bool {
        let places = |place: usize| writes[place].0 + 1..=writes[place].1.min(9);
        places(0).any(|a| {
            places(1).any(|b| {
                places(2).any(|c| {
                    let at = [a, b, c];
                    let last = at.iter().filter(|place| **place <= index).max();
                    at[value] <= index && last == Some(&at[value])
                })
            })
        })
    }
}
