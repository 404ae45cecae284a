//! Validates a body while it is parsed, without building a `Value`. This is the fast path: nearly every input is valid, and
//! building the value costs several times as much.
//! A body that this validator does not accept is parsed again by `json` and `check`, which produce the error message.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::json::{DEPTH, check_key};
use super::shape::{Shape, ShapeId, Shapes, Structure};

/// The initial capacity for a structure's members. Few requests have more.
const MEMBERS: usize = 8;

impl Shapes {
    /// Whether the body is certainly valid for this shape. A rejected body may still be valid, for example if it has unknown members.
    pub(super) fn accepts(&self, id: ShapeId, body: &[u8]) -> bool {
        let mut source = serde_json::Deserializer::from_slice(body);
        let validator = StreamingValidator {
            shapes: self,
            shape: self.get(id),
            levels: DEPTH,
            is_member: false,
        };
        validator
            .deserialize(&mut source)
            .and_then(|_| source.end())
            .is_ok()
    }
}

/// Reads one value against its shape.
#[derive(Clone, Copy)]
struct StreamingValidator<'a> {
    shapes: &'a Shapes,
    shape: &'a Shape,
    /// How many more levels of nesting are allowed.
    levels: usize,
    /// Whether the value is a structure's member. Only there does `null` mean absent.
    is_member: bool,
}

/// Whether a member has a value, for checking required members and unions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Null,
    /// An empty string, which does not satisfy a required member.
    Blank,
    Value,
}

impl<'a> StreamingValidator<'a> {
    /// A validator for a value that is nested one level deeper.
    fn inside<E: Error>(self, shape: &'a Shape, is_member: bool) -> Result<Self, E> {
        let levels = self.levels.checked_sub(1).ok_or_else(refused::<E>)?;
        Ok(Self {
            shapes: self.shapes,
            shape,
            levels,
            is_member,
        })
    }

    fn number<E: Error>(self, whole: Option<i64>, number: f64) -> Result<Presence, E> {
        let is_integer = whole.is_some_and(|whole| i32::try_from(whole).is_ok());
        accept_if(match self.shape {
            Shape::Integer { range } => is_integer && range.hold(number),
            Shape::Long { range } => whole.is_some() && range.hold(number),
            Shape::Double { range } => range.hold(number),
            Shape::Timestamp => true,
            _ => false,
        })
    }

    fn structure<'de, A: MapAccess<'de>>(
        self,
        structure: &'a Structure,
        mut members: A,
    ) -> Result<Presence, A::Error> {
        let inside = self.inside(self.shape, true)?;
        let mut given: Vec<(&str, Presence)> = Vec::with_capacity(MEMBERS);
        while let Some((name, id)) = members.next_key_seed(Name(structure))? {
            if given.iter().any(|(other, _)| *other == name) {
                return Err(refused());
            }
            let shape = self.shapes.get(id);
            let seen = members.next_value_seed(StreamingValidator { shape, ..inside })?;
            given.push((name, seen));
        }
        let is_given = |name: &String| given.contains(&(name.as_str(), Presence::Value));
        let set = given.iter().filter(|(_, seen)| *seen != Presence::Null);
        let is_one = !structure.is_union || set.count() <= 1;
        accept_if(is_one && structure.required.iter().all(is_given))
    }

    fn map<'de, A: MapAccess<'de>>(
        self,
        value: ShapeId,
        mut entries: A,
    ) -> Result<Presence, A::Error> {
        let inside = self.inside(self.shapes.get(value), false)?;
        let mut keys = BTreeSet::new();
        while let Some(key) = entries.next_key::<String>()? {
            check_key(&key, keys.contains(&key))?;
            keys.insert(key);
            entries.next_value_seed(inside)?;
        }
        Ok(Presence::Value)
    }
}

impl<'de> DeserializeSeed<'de> for StreamingValidator<'_> {
    type Value = Presence;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Presence, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StreamingValidator<'_> {
    type Value = Presence;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("what the model says")
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Presence, E> {
        accept_if(matches!(self.shape, Shape::Boolean))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Presence, E> {
        self.number(Some(value), value as f64)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Presence, E> {
        self.number(i64::try_from(value).ok(), value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Presence, E> {
        self.number(None, value)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Presence, E> {
        let Shape::String {
            allowed,
            length,
            pattern,
            ..
        } = self.shape
        else {
            return Err(refused());
        };
        let is_allowed = allowed.is_empty() || allowed.iter().any(|one| one == text);
        let fits = is_allowed
            && length.hold(text.chars().count() as f64)
            && pattern
                .as_ref()
                .is_none_or(|pattern| pattern.is_match(text));
        let is_blank = text.is_empty();
        accept_if(fits).map(|seen| if is_blank { Presence::Blank } else { seen })
    }

    fn visit_unit<E: Error>(self) -> Result<Presence, E> {
        accept_if(self.is_member).map(|_| Presence::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Presence, A::Error> {
        let Shape::List { member, length } = self.shape else {
            return Err(refused());
        };
        let inside = self.inside(self.shapes.get(*member), false)?;
        let mut count = 0_usize;
        while items.next_element_seed(inside)?.is_some() {
            count += 1;
        }
        accept_if(length.hold(count as f64))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Presence, A::Error> {
        match self.shape {
            Shape::Structure(structure) => self.structure(structure, entries),
            Shape::Map { value } => self.map(*value, entries),
            _ => Err(refused()),
        }
    }
}

/// Finds the member that a key names.
struct Name<'a>(&'a Structure);

impl<'de, 'a> DeserializeSeed<'de> for Name<'a> {
    type Value = (&'a str, ShapeId);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'a> Visitor<'_> for Name<'a> {
    type Value = (&'a str, ShapeId);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a member of the model")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        let known = self.0.members.get_key_value(name);
        known
            .map(|(name, shape)| (name.as_str(), *shape))
            .ok_or_else(refused)
    }
}

fn accept_if<E: Error>(fits: bool) -> Result<Presence, E> {
    if fits {
        Ok(Presence::Value)
    } else {
        Err(refused())
    }
}

/// The error for any rejected input. Its text is never shown.
fn refused<E: Error>() -> E {
    E::custom("rejected by the fast path")
}
