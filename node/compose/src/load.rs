//! Reads a project's files into one document: variables, `include`, `extends` and overrides.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};

use super::budget::{Budget, ITEM_BYTES, size};
use super::domains::check_keys;
use super::item::{Item, Result};
use super::merge::{clean, is_url, mapping, merge, normalize, rebase, remove};
use super::variables::Variables;
use super::yaml::{self, Document};
use super::{local_path, text_file};

/// The maximum depth of `include` and `extends`. This limit also stops cycles.
const NESTING_MAX: usize = 16;
/// The keys of a service whose items each count for [`ITEM_BYTES`].
const ITEM_LISTS: [&str; 6] = ["volumes", "tmpfs", "secrets", "configs", "ports", "links"];
const SECTIONS: [&str; 5] = ["services", "volumes", "networks", "secrets", "configs"];

pub(super) struct Loader<'a> {
    /// The project directory.
    pub(super) directory: &'a Path,
}

pub(super) fn read_text(path: &Path, budget: &Budget) -> Result<String> {
    let text = text_file::text(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    budget.keep(text.len().max(ITEM_BYTES))?;
    Ok(text)
}

pub(super) fn documents(path: &Path, variables: &mut Variables) -> Result<Vec<Document>> {
    variables.files.insert(path.to_owned());
    let all = yaml::parse(&read_text(path, &variables.budget)?, &variables.budget)
        .map_err(|error| format!("cannot read {} as YAML: {error}", path.display()))?;
    all.iter()
        .all(|it| it.value.is_object())
        .then_some(all)
        .ok_or_else(|| {
            format!(
                "{} is not a Compose file: it must be a mapping with `services`",
                path.display()
            )
        })
}

/// Adds the variables from `files`, or from the directory's `.env` if `files` is empty. Variables that are already set take precedence.
pub(super) fn add_env_files(
    variables: &mut Variables,
    files: &[PathBuf],
    directory: &Path,
) -> Result<()> {
    let own = variables.values.clone();
    let is_disabled = own
        .get("COMPOSE_DISABLE_ENV_FILE")
        .is_some_and(|it| it == "1" || it.eq_ignore_ascii_case("true"));
    for file in files.iter().chain(
        &Some(directory.join(".env")).filter(|it| !is_disabled && files.is_empty() && it.is_file()),
    ) {
        variables.files.insert(file.clone());
        let text = read_text(file, &variables.budget)?;
        let values = variables
            .parse_file(&text)
            .map_err(|error| format!("{}: {error}", file.display()))?;
        variables
            .values
            .extend(values.into_iter().chain(own.clone()));
    }
    Ok(())
}

fn substitute(value: &mut Value, path: &str, variables: &mut Variables) -> Result<()> {
    match value {
        Value::String(text) => {
            *text = variables
                .substitute(text)
                .map_err(|error| format!("{}: {error}", path.trim_start_matches('.')))?;
            Ok(())
        }
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| substitute(item, path, variables)),
        Value::Object(members) => members
            .iter_mut()
            .try_for_each(|(key, member)| substitute(member, &format!("{path}.{key}"), variables)),
        Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
    }
}

/// The document of a file that `extends` names, with its variables substituted. Many services may extend one file.
fn extended(path: &Path, variables: &mut Variables) -> Result<Option<Arc<Document>>> {
    if !variables.extended.contains_key(path)
        && let Some(mut document) = documents(path, variables)?.pop()
    {
        substitute(&mut document.value, "", variables)?;
        variables.extended.insert(path.to_owned(), document.into());
    }
    Ok(variables.extended.get(path).cloned())
}

impl Loader<'_> {
    /// Merges the documents in order. `base` is the directory from which their relative paths start, relative to the project directory.
    pub(super) fn merged(
        &self,
        documents: Vec<Document>,
        base: &Path,
        variables: &mut Variables,
        depth: usize,
    ) -> Result<Value> {
        let mut all = json!({});
        for mut document in documents {
            substitute(&mut document.value, "", variables)?;
            let mut root = Item {
                path: String::new(),
                value: document.value.clone(),
            };
            let mut defined = serde_json::Map::new();
            for include in root.take("include").items() {
                let other = self.included(include, base, variables, depth + 1)?;
                for (name, service) in other["services"].as_object().into_iter().flatten() {
                    if defined
                        .insert(name.clone(), service.clone())
                        .is_some_and(|it| it != *service)
                    {
                        return Err(format!("include: two files define the service {name}"));
                    }
                }
                variables.budget.scan(size(&all, 0))?;
                merge(&mut all, other, "");
            }
            for section in SECTIONS {
                let mut entries = root.take(section).entries()?;
                for (name, item) in &mut entries {
                    if section == "services" {
                        item.value = self.service((&document, name), base, variables, 0)?;
                    } else if item.value["labels"].is_array() {
                        item.value["labels"] = mapping(item.take("labels"))?;
                    }
                    rebase(item.value.get_mut("file"), base);
                    rebase(item.value.pointer_mut("/x-quorate/from"), base);
                }
                root.value[section] = entries
                    .into_iter()
                    .map(|(name, it)| (name, it.value))
                    .collect();
            }
            document
                .replaced
                .iter()
                .for_each(|path| remove(&mut all, path));
            variables.budget.scan(size(&all, 0))?;
            merge(&mut all, root.value, "");
        }
        Ok(all)
    }

    fn included(
        &self,
        mut item: Item,
        base: &Path,
        outer: &mut Variables,
        depth: usize,
    ) -> Result<Value> {
        let paths = if item.value.is_object() {
            check_keys(&item, &["path", "project_directory", "env_file"])?;
            item.take("path")
        } else {
            item.clone()
        }
        .texts()?;
        let first = paths
            .first()
            .filter(|it| !is_url(it) && depth <= NESTING_MAX)
            .ok_or_else(|| item.error("expected a local file that does not include itself"))?;
        let own_base = clean(
            &base.join(
                item.take("project_directory")
                    .text()?
                    .map_or_else(|| Path::new(first).with_file_name(""), PathBuf::from),
            ),
        );
        let (mut variables, mut all) = (outer.scope()?, Vec::new());
        let directory = self.directory.join(base);
        let locate = |path: &String| local_path(&directory, outer, path);
        let own_directory = self.directory.join(&own_base);
        let env_files = Vec::from_iter(item.take("env_file").texts()?.iter().map(locate));
        add_env_files(&mut variables, &env_files, &own_directory)?;
        for path in &paths {
            all.extend(documents(&locate(path), &mut variables)?);
        }
        let value = self.merged(all, &own_base, &mut variables, depth)?;
        outer.keep_records_of(variables);
        Ok(value)
    }

    fn service(
        &self,
        (document, name): (&Document, &str),
        base: &Path,
        variables: &mut Variables,
        depth: usize,
    ) -> Result<Value> {
        let found = document.value["services"]
            .get(name)
            .ok_or_else(|| format!("there is no service {name}"))?;
        let lists = ITEM_LISTS.iter().filter_map(|key| found[key].as_array());
        let items: usize = lists.map(Vec::len).sum();
        variables
            .budget
            .keep(size(found, name.len()) + items * ITEM_BYTES)?;
        let mut item = Item {
            path: format!("services.{name}"),
            value: found.clone(),
        };
        let (mut extends, own) = (item.take("extends"), normalize(item, base, variables)?);
        if extends.value.is_null() {
            return Ok(own);
        }
        if depth > NESTING_MAX {
            return Err(extends.error("it forms a cycle"));
        }
        if extends.value.is_object() {
            check_keys(&extends, &["service", "file"])?;
        }
        let (file, other) = (
            extends.take("file").text()?,
            if extends.value.is_object() {
                extends.take("service")
            } else {
                extends.clone()
            }
            .required()?,
        );
        let mut all = match file.map(|it| base.join(it)) {
            None => self.service((document, &other), base, variables, depth + 1),
            Some(file) => {
                let document = extended(&self.directory.join(&file), variables)?
                    .ok_or_else(|| extends.error("the file is empty"))?;
                self.service(
                    (&document, &other),
                    &clean(&file.with_file_name("")),
                    variables,
                    depth + 1,
                )
            }
        }
        .map_err(|why| if depth == 0 { extends.error(why) } else { why })?;
        document
            .replaced
            .iter()
            .filter(|path| path.len() > 2 && path[..2] == ["services", name])
            .for_each(|path| remove(&mut all, &path[2..]));
        merge(&mut all, own, "");
        Ok(all)
    }
}
