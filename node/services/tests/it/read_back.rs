//! Tests that every member of every create and update call is either readable afterwards or rejected. The members come from the
//! models, and the valid calls from `read_back.txt`.
//!
//! A member counts as lost if calls that differ only in that member are accepted, and no read shows a difference.

use std::fs;

use serde_json::Map;

use super::authorization::document;
use super::*;

const VERBS: [&str; 12] = [
    "Allocate",
    "Authorize",
    "Change",
    "Create",
    "Import",
    "Modify",
    "Put",
    "Register",
    "Request",
    "Set",
    "Subscribe",
    "Update",
];
/// Idempotency tokens, which no call needs to return.
const TOKENS: [&str; 6] = [
    "ClientRequestToken",
    "ClientToken",
    "CreatorRequestId",
    "IdempotencyToken",
    "UpdaterRequestId",
    "clientToken",
];

/// The last value seen for each member name.
type Known = Map<String, Value>;

fn remember(known: &mut Known, value: &Value) {
    items(value).iter().for_each(|item| remember(known, item));
    for (name, member) in value.as_object().into_iter().flatten() {
        if member.is_object() || member.is_array() {
            remember(known, member);
        } else {
            known.insert(name.clone(), member.clone());
        }
    }
}

fn substituted(known: &Known, value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .map(|(name, it)| (name.clone(), substituted(known, it)))
            .collect(),
        Value::Array(all) => all.iter().map(|it| substituted(known, it)).collect(),
        other => text(other)
            .strip_prefix('$')
            .and_then(|name| known.get(name))
            .unwrap_or(other)
            .clone(),
    }
}

struct Calls {
    service: Service,
    model: Value,
}

impl Calls {
    fn shape(&self, name: &Value) -> &Value {
        &self.model["shapes"][text(name)]
    }

    fn input_shape(&self, operation: &str) -> &Value {
        self.shape(&self.model["operations"][operation]["input"])
    }

    fn parse<'a>(&self, known: &Known, call: &'a str) -> (&'a str, Value) {
        let (operation, input) = call.split_once(' ').unwrap_or((call, "{}"));
        let mut input = substituted(known, &serde_json::from_str(input).unwrap());
        for name in items(&self.input_shape(operation)["required"])
            .iter()
            .map(text)
        {
            if input[name].is_null() {
                input[name] = known.get(name).cloned().into();
            }
        }
        (operation, input)
    }

    /// The responses of the reads after the call.
    fn run(
        &self,
        api: &mut TestApi,
        known: &mut Known,
        (operation, input): (&str, Value),
        reads: &[&str],
    ) -> Result<Vec<Result<Value, Exception>>, Exception> {
        remember(known, &input);
        remember(
            known,
            &api.call_service(self.service.name(), operation, input)?,
        );
        // Work on a copy, so that a list response does not overwrite the ids that the call returned.
        let mut of_reads = known.clone();
        let responses = reads
            .iter()
            .map(|read| {
                let (operation, input) = self.parse(&of_reads, read);
                api.call_service(self.service.name(), operation, input)
                    .inspect(|response| remember(&mut of_reads, response))
            })
            .collect();
        known.extend(of_reads.into_iter().filter(|(name, _)| name == "NAMESPACE"));
        Ok(responses)
    }

    /// Generates distinct values of a shape. A generated structure has its required members.
    fn values(&self, shape: &Value) -> Vec<Value> {
        let least = shape["min"].as_f64().unwrap_or(1.0).max(1.0) as usize;
        match text(&shape["type"]) {
            "string" if shape["enum"].is_array() => {
                items(&shape["enum"]).iter().take(4).cloned().collect()
            }
            "string" => ["ab", "cd"]
                .map(|it| it.repeat(least.div_ceil(2)).into())
                .into(),
            "blob" => vec!["YQ==".into(), "Yg==".into()],
            "boolean" => vec![true.into(), false.into()],
            "timestamp" => vec![1_900_000_000.into(), 1_910_000_000.into()],
            "list" => self
                .values(self.shape(&shape["member"]))
                .into_iter()
                .map(|it| json!([it]))
                .collect(),
            "map" => self
                .values(self.shape(&shape["value"]))
                .into_iter()
                .map(|it| json!({"k": it}))
                .collect(),
            "structure" => vec![
                items(&shape["required"])
                    .iter()
                    .map(|name| {
                        (
                            text(name),
                            self.values(self.shape(&shape["members"][text(name)]))
                                .remove(0),
                        )
                    })
                    .collect(),
            ],
            _ => vec![least.into(), (least + 1).into()],
        }
    }

    /// For each member at any depth, returns its JSON pointer and inputs that differ only in that member. The first input omits the member.
    fn variants(
        &self,
        input: &Value,
        at: &str,
        shape: &Value,
        found: &mut Vec<(String, Vec<Value>)>,
    ) {
        for (name, of) in shape["members"]
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| !TOKENS.contains(&name.as_str()))
        {
            let (shape, pointer) = (self.shape(of), format!("{at}/{name}"));
            let with = |value: Value| {
                let mut input = input.clone();
                input.pointer_mut(at).unwrap()[name] = value;
                input
            };
            let (given, inner) = (
                input
                    .pointer(&pointer)
                    .filter(|it| **it != json!([]))
                    .cloned(),
                shape.get("member").map_or(shape, |item| self.shape(item)),
            );
            let mut values = self.values(shape);
            if inner["type"] == "structure" {
                let below = pointer.clone() + if shape["type"] == "list" { "/0" } else { "" };
                self.variants(
                    &with(given.clone().unwrap_or(values.remove(0))),
                    &below,
                    inner,
                    found,
                );
            }
            values.retain(|it| Some(it) != given.as_ref());
            values.extend(given);
            if !values.is_empty() {
                found.push((
                    pointer,
                    [Value::Null].into_iter().chain(values).map(with).collect(),
                ));
            }
        }
    }

    fn lost(
        &self,
        api: &mut TestApi,
        known: &Known,
        (operation, input): &(&str, Value),
        reads: &[&str],
    ) -> Vec<String> {
        let (mut all, before) = (
            Vec::new(),
            (api.state.clone(), api.mint.clone(), api.endpoints.clone()),
        );
        self.variants(input, "", self.input_shape(operation), &mut all);
        all.retain(|(pointer, inputs)| {
            let mut accepted: Vec<(&Value, _)> = Vec::new();
            for input in inputs {
                let read = self.run(api, &mut known.clone(), (operation, input.clone()), reads);
                (api.state, api.mint, api.endpoints) = before.clone();
                api.history = History::new(HistoryLimits::default());
                accepted.extend(
                    read.ok()
                        .map(|read| (input.pointer(pointer).unwrap(), read)),
                );
                if accepted.iter().any(|(_, read)| *read != accepted[0].1) {
                    return false;
                }
            }
            // The only generated value that is accepted is the default.
            accepted
                .iter()
                .filter(|(value, _)| !value.is_null())
                .count()
                > 1
                || accepted.len() > 1 && input.pointer(pointer).is_some_and(|it| *it != json!({}))
        });
        all.into_iter().map(|(pointer, _)| pointer).collect()
    }
}

#[test]
fn every_member_reads_back_or_is_refused() {
    let (mut api, mut known, mut covered, mut faults) = (
        TestApi::with_timers(),
        Known::new(),
        BTreeSet::new(),
        Vec::new(),
    );
    let rule = json!({"rulePriority": 1, "selection": {"tagStatus": "any", "countType": "imageCountMoreThan", "countNumber": 1}, "action": {"type": "expire"}});
    remember(
        &mut known,
        &json!({
                    "OpenToAll": document(json!([{"Effect": "Allow", "Principal": "*", "Action": "elasticfilesystem:Client*"}])),
                    "KeyRights": document(json!([{"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::000000000000:root"}, "Action": "kms:*", "Resource": "*"}])),
                    "Rights": document(json!([{"Effect": "Allow", "Action": "ecs:*", "Resource": "*"}])),
                    "Trust": document(json!([{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}])),
                    "Lifecycle": json!({"rules": [rule]}).to_string(), "Role": schedules::ROLE, "instance": InstanceId::from_u128(1).to_string(),
        }),
    );
    let script =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/it/read_back.txt")).unwrap();
    for (name, lines) in script
        .split("\n[")
        .skip(1)
        .filter_map(|part| part.split_once("]\n"))
    {
        let service = Service::all().find(|it| it.name() == name).unwrap();
        let (calls, mut exempt) = (
            Calls {
                service,
                model: serde_json::from_str(service.model_source().unwrap()).unwrap(),
            },
            "",
        );
        for line in lines
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            if let Some(operations) = line.strip_prefix("- ") {
                covered.extend(operations.split(' ').map(|it| (name, it)));
                continue;
            }
            if let Some(members) = line.strip_prefix("~ ") {
                exempt = members;
                continue;
            }
            let (parts, exempt) = (
                Vec::from_iter(line.split(" > ")),
                std::mem::take(&mut exempt),
            );
            let (call, reads) = (calls.parse(&known, parts[0]), &parts[1..]);
            if !reads.is_empty() {
                covered.insert((name, call.0));
                let lost = calls
                    .lost(&mut api, &known, &call, reads)
                    .into_iter()
                    .filter(|pointer| {
                        !pointer
                            .split('/')
                            .any(|part| exempt.split_whitespace().any(|it| it == part))
                    });
                faults.extend(lost.map(|pointer| format!("{name}:{} loses {pointer}", call.0)));
            }
            let result = calls
                .run(&mut api, &mut known, call, reads)
                .and_then(Result::<Vec<_>, _>::from_iter);
            faults.extend(result.err().map(|why| format!("{line:.40}: {why}")));
        }
    }
    let all = Service::all()
        .filter(|it| *it != Service::Quorate)
        .flat_map(Service::operations);
    faults.extend(
        all.filter(|it| {
            VERBS.iter().any(|verb| it.name.starts_with(verb))
                && !covered.contains(&(it.service, it.name))
        })
        .map(|it| format!("{} is not in the script", it.action())),
    );
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
