//! Finds and removes members that the model does not know, such as those of other API versions. `null` members are removed too,
//! because `null` means absent.

use serde_json::Value;

use super::shape::{Shape, ShapeId, Shapes};

impl Shapes {
    /// The path of the first member that [`Self::prune`] would drop as unknown, and the members that its structure has.
    pub(super) fn unknown_member(&self, id: ShapeId, value: &Value) -> Option<(String, Vec<&str>)> {
        match (self.get(id), value) {
            (Shape::Structure(structure), Value::Object(given)) => {
                given.iter().find_map(|(name, item)| {
                    let Some(shape) = structure.members.get(name) else {
                        return Some((
                            name.clone(),
                            structure.members.keys().map(String::as_str).collect(),
                        ));
                    };
                    let (path, known) = self.unknown_member(*shape, item)?;
                    let dot = if path.starts_with('[') { "" } else { "." };
                    Some((format!("{name}{dot}{path}"), known))
                })
            }
            (Shape::List { member, .. }, Value::Array(items)) => {
                items.iter().enumerate().find_map(|(place, item)| {
                    let (path, known) = self.unknown_member(*member, item)?;
                    Some((format!("[{place}].{path}"), known))
                })
            }
            _ => None,
        }
    }

    pub(super) fn correct_case(&self, id: ShapeId, value: &mut Value) {
        match (self.get(id), value) {
            (Shape::Structure(structure), Value::Object(given)) => {
                for (name, mut item) in std::mem::take(given) {
                    let known = structure
                        .members
                        .iter()
                        .find(|(member, _)| member.eq_ignore_ascii_case(&name.replace('_', "")));
                    known.inspect(|(_, shape)| self.correct_case(**shape, &mut item));
                    given.insert(known.map_or(name, |(member, _)| member.clone()), item);
                }
            }
            (Shape::List { member, .. }, Value::Array(items)) => items
                .iter_mut()
                .for_each(|item| self.correct_case(*member, item)),
            _ => {}
        }
    }

    /// Drops, at every level, unknown members and members that are `null`.
    pub(super) fn prune(&self, id: ShapeId, value: &mut Value) {
        match (self.get(id), value) {
            (Shape::Structure(structure), Value::Object(given)) => {
                given.retain(|name, item| {
                    let known = structure.members.get(name).filter(|_| !item.is_null());
                    known.inspect(|shape| self.prune(**shape, item)).is_some()
                });
            }
            (Shape::List { member, .. }, Value::Array(items)) => {
                items.iter_mut().for_each(|item| self.prune(*member, item));
            }
            (Shape::Map { value: member }, Value::Object(entries)) => {
                entries
                    .iter_mut()
                    .for_each(|(_, item)| self.prune(*member, item));
            }
            _ => {}
        }
    }
}
