//! Converts a service to Compose's long syntax, and merges files by Compose's rules. It does no I/O.

use std::path::{Component, Path, PathBuf};

use serde_json::{Value, json};

use super::item::{Item, Result};
use super::variables::Variables;

/// Normalizes a path lexically: removes `.`, and resolves `..` where possible.
pub(super) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if cleaned.file_name().is_some() => _ = cleaned.pop(),
            other => cleaned.push(other),
        }
    }
    cleaned
}

pub(super) fn is_url(path: &str) -> bool {
    path.contains("://") || path.starts_with("git@")
}

/// Makes a relative path relative to the project directory. `base` is the directory of the Compose file that contains the path.
pub(super) fn rebase(path: Option<&mut Value>, base: &Path) {
    if let Some(Value::String(path)) = path
        && !path.is_empty()
        && !path.starts_with(['/', '~'])
        && !is_url(path)
    {
        *path = format!("./{}", clean(&base.join(&path)).display());
    }
}

pub(super) fn mapping(item: Item) -> Result<Value> {
    Ok(item
        .entries()?
        .into_iter()
        .map(|(key, it)| (key, it.value))
        .collect())
}

/// Converts a mount, given as `[SOURCE:]TARGET[:MODE]` or as a mapping, to the long syntax.
fn volume(item: Item, base: &Path) -> Result<Value> {
    let mut long = item.value.clone();
    if !long.is_object() {
        let text = item.required()?;
        let (source, rest) = text.split_once(':').unwrap_or(("", &text));
        let (target, modes) = rest.split_once(':').unwrap_or((rest, ""));
        if text.starts_with(':') {
            return Err(item.error("the source is empty; is its variable set?"));
        }
        long = json!({"type": if source.starts_with(['.', '~', '/']) { "bind" } else { "volume" }, "source": source, "target": target});
        for mode in modes.split_terminator(',') {
            match mode {
                "ro" | "rw" => long["read_only"] = (mode == "ro").into(),
                "z" | "Z" => long["bind"]["selinux"] = mode.into(),
                "shared" | "rshared" | "slave" | "rslave" => {
                    long["bind"]["propagation"] = mode.into();
                }
                "cached" | "delegated" | "consistent" | "private" | "rprivate" => {}
                other => long["volume"][other] = true.into(),
            }
        }
    }
    let target = long["target"]
        .as_str()
        .filter(|it| it.starts_with('/'))
        .ok_or_else(|| item.error("the target must be an absolute path"))?;
    long["target"] = json!(clean(Path::new(target)));
    if long["type"] == "bind" {
        rebase(long.get_mut("source"), base);
    }
    Ok(long)
}

/// Returns a mapping unchanged, and wraps any other value as `{key: value}`.
fn long_form(item: Item, key: &str) -> Value {
    if item.value.is_object() {
        item.value
    } else {
        json!({key: item.value})
    }
}

pub(super) fn normalize(service: Item, base: &Path, variables: &mut Variables) -> Result<Value> {
    if !service.value.is_object() && !service.value.is_null() {
        return Err(service.error("expected a mapping, with an image or a build"));
    }
    let with_path = |item, key| {
        let mut long = long_form(item, key);
        rebase(long.get_mut(key), base);
        long
    };
    let mut resolved = |item| resolve_assignments(item, variables);
    let each = service.entries()?.into_iter().map(|(key, mut item)| {
        let value = match key.as_str() {
            _ if item.value.is_null() => Value::Null,
            "environment" => resolved(item)?,
            "labels" | "sysctls" | "annotations" | "networks" => mapping(item)?,
            "deploy" if item.value["labels"].is_array() => {
                let labels = mapping(item.take("labels"))?;
                item.value["labels"] = labels;
                item.value
            }
            "depends_on" if item.value.is_array() => item
                .texts()?
                .into_iter()
                .map(|name| (name, json!({"condition": "service_started"})))
                .collect(),
            "dns" | "dns_search" | "tmpfs" => item.items().into_iter().map(|it| it.value).collect(),
            "extra_hosts" if item.value.is_object() => item
                .entries()?
                .into_iter()
                .flat_map(|(name, all)| {
                    all.items()
                        .into_iter()
                        .map(move |it| Ok(format!("{name}={}", it.required()?)))
                })
                .collect::<Result<_>>()?,
            "env_file" | "label_file" => item
                .items()
                .into_iter()
                .map(|it| with_path(it, "path"))
                .collect(),
            "secrets" | "configs" => item
                .items()
                .into_iter()
                .map(|it| long_form(it, "source"))
                .collect(),
            "volumes" => item
                .items()
                .into_iter()
                .map(|it| volume(it, base))
                .collect::<Result<_>>()?,
            "build" => {
                let (args, mut long) = (resolved(item.take("args"))?, with_path(item, "context"));
                for other in long
                    .get_mut("additional_contexts")
                    .and_then(Value::as_object_mut)
                    .into_iter()
                    .flat_map(|it| it.values_mut())
                {
                    rebase(Some(other).filter(|it| !it.to_string().contains(':')), base);
                }
                (long["args"], long["x-default-context"]) =
                    (args, json!(Path::new(".").join(base)));
                long
            }
            _ => item.value,
        };
        Ok((key, value))
    });
    each.collect()
}

/// Turns assignments into a mapping. A name without a value takes the value of the variable with that name.
fn resolve_assignments(item: Item, variables: &mut Variables) -> Result<Value> {
    item.entries()?
        .into_iter()
        .map(|(name, it)| {
            let value = if it.value.is_null() {
                json!(variables.pass_through(&name)?)
            } else {
                it.value
            };
            Ok((name, value))
        })
        .collect()
}

pub(super) fn remove(value: &mut Value, path: &[String]) {
    match (value.as_object_mut(), path) {
        (Some(members), [last]) => drop(members.remove(last)),
        (Some(members), [first, rest @ ..]) if members.contains_key(first) => {
            remove(&mut members[first], rest);
        }
        _ => {}
    }
}

/// Merges `over` into `base`. `key` is the Compose key of both values, and selects the merge rule. It is empty for a user-chosen name.
pub(super) fn merge(base: &mut Value, over: Value, key: &str) {
    let is_replaced = matches!(key, "command" | "entrypoint" | "test")
        || key == "logging"
            && base
                .get("driver")
                .zip(over.get("driver"))
                .is_some_and(|(one, other)| one != other);
    match (base, over) {
        (Value::String(_), _) if key == "x-default-context" => {}
        (base, over) if is_replaced => *base = over,
        (Value::Object(base), Value::Object(over))
            if matches!(key, "environment" | "args" | "labels") =>
        {
            base.extend(over);
        }
        (Value::Object(base), Value::Object(over)) => {
            let has_names = matches!(
                key,
                "services" | "volumes" | "networks" | "secrets" | "configs" | "depends_on"
            );
            for (name, value) in over {
                merge(
                    base.entry(&name).or_insert(Value::Null),
                    value,
                    if has_names { "" } else { &name },
                );
            }
        }
        (Value::Array(base), Value::Array(over)) => {
            let identity = |item: &Value| match key {
                "volumes" | "secrets" | "configs" => {
                    let target = item
                        .get("target")
                        .unwrap_or(&item["source"])
                        .as_str()
                        .unwrap_or_default();
                    Path::new(if key == "secrets" {
                        "/run/secrets"
                    } else {
                        "/"
                    })
                    .join(target)
                    .display()
                    .to_string()
                }
                "devices" if let Some(text) = item.as_str() => {
                    text.split(':').nth(1).unwrap_or(text).to_owned()
                }
                _ => item.to_string(),
            };
            let mut places =
                std::collections::BTreeMap::from_iter(base.iter().map(identity).zip(0..));
            for item in over {
                let place = *places.entry(identity(&item)).or_insert(base.len());
                match base.get_mut(place) {
                    Some(old) => *old = item,
                    None => base.push(item),
                }
            }
        }
        (_, Value::Null) => {}
        (base, over) => *base = over,
    }
}
