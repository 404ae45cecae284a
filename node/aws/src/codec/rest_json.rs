//! REST JSON: method and path name the operation, and members are in the path, the query string, headers or a JSON body.

use http::request::Parts;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::{query, scalar};
use crate::exception::Exception;
use crate::model::shape::{Shape, ShapeId, Shapes};
use crate::model::wire::{Binding, Location};
use crate::model::{self, Model};

/// The operation that a request names, and its input.
pub fn decode<'m>(
    model: &'m Model,
    head: &Parts,
    body: &[u8],
) -> Result<(&'m str, Value), Exception> {
    let (operation, labels) = route(model, head)?;
    let (shapes, id) = (&model.shapes, model.find(operation)?.input);
    let body = if body.is_empty() {
        Map::new().into()
    } else {
        super::size::check_json(body)?;
        model::parse(body)?
    };
    let mut input =
        model::into_object(convert(shapes, id, Binding::PLAIN, body, Direction::Decode))?;
    let parameters =
        query::pairs(head.uri.query().unwrap_or_default()).collect::<Result<Vec<_>, _>>()?;
    let headers = head.headers.iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    let headers: Vec<_> = headers.collect();
    if let Shape::Structure(structure) = shapes.get(id) {
        for (member, shape) in &structure.members {
            let binding = shapes.binding(id, member);
            let name = binding.name(member);
            let (source, name) = match binding.location {
                Location::Body => continue,
                Location::Uri => (&labels, name.to_owned()),
                Location::Querystring => (&parameters, name.to_owned()),
                Location::Header => (&headers, name.to_ascii_lowercase()),
            };
            let mut texts = source
                .iter()
                .filter(|(key, _)| *key == name)
                .map(|(_, text)| text)
                .peekable();
            let parse = |shape: &ShapeId, text: &String| {
                scalar::parse(model, shapes.get(*shape), member, text)
            };
            let value = match (shapes.get(*shape), texts.peek()) {
                (_, None) => continue,
                (Shape::List { member: item, .. }, _) => {
                    texts.map(|text| parse(item, text)).collect()
                }
                (_, Some(text)) => parse(shape, text),
            };
            input.insert(member.clone(), value?);
        }
    }
    Ok((operation, input.into()))
}

/// The status and body for the output of `operation`.
pub fn encode(model: &Model, operation: &str, output: Value) -> Result<(u16, Value), Exception> {
    let known = model.find(operation)?;
    let status = known
        .http
        .as_ref()
        .and_then(|route| route.response_code)
        .unwrap_or(200);
    Ok((
        status,
        convert(
            &model.shapes,
            known.output,
            Binding::PLAIN,
            output,
            Direction::Encode,
        ),
    ))
}

type Labels = Vec<(String, String)>;

/// Of the routes that match, the one with the fewest labels.
fn route<'m>(model: &'m Model, head: &Parts) -> Result<(&'m str, Labels), Exception> {
    let path = head.uri.path();
    let matching = model.operations.iter().filter_map(|(name, operation)| {
        let route = operation
            .http
            .as_ref()
            .filter(|route| route.method == head.method.as_str())?;
        Some((name.as_str(), labels(&route.request_uri, path)?))
    });
    matching
        .min_by_key(|(_, labels)| labels.len())
        .ok_or_else(|| Exception::unknown_operation(&format!("{} {path}", head.method)))
}

/// `None` if `path` does not match `template`.
fn labels(template: &str, path: &str) -> Option<Labels> {
    let (mut labels, mut rest) = (Labels::new(), path.trim_matches('/'));
    for expected in template.split('/').filter(|segment| !segment.is_empty()) {
        let is_greedy = expected.ends_with("+}");
        let (segment, after) = rest
            .split_once('/')
            .filter(|_| !is_greedy)
            .unwrap_or((rest, ""));
        match expected.strip_prefix('{') {
            Some(label) if !segment.is_empty() => {
                let text = percent_decode_str(segment).decode_utf8().ok()?;
                labels.push((
                    label.trim_end_matches(['+', '}']).to_owned(),
                    text.into_owned(),
                ));
            }
            None if segment == expected => {}
            _ => return None,
        }
        rest = after;
    }
    rest.is_empty().then_some(labels)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Decode,
    Encode,
}

/// Renames members and converts ISO 8601 times in a body. A value of the wrong type is left for validation to refuse.
fn convert(
    shapes: &Shapes,
    id: ShapeId,
    binding: &Binding,
    value: Value,
    direction: Direction,
) -> Value {
    let inner = |shape: &ShapeId, part: &str, item| {
        convert(shapes, *shape, shapes.binding(id, part), item, direction)
    };
    match (shapes.get(id), value) {
        (Shape::Structure(structure), Value::Object(mut given)) => {
            let in_body = structure
                .members
                .iter()
                .filter(|(member, _)| shapes.binding(id, member).location == Location::Body);
            let members = in_body.filter_map(|(member, shape)| {
                let on_wire = shapes.binding(id, member).name(member);
                let (from, to) = if direction == Direction::Decode {
                    (on_wire, &**member)
                } else {
                    (&**member, on_wire)
                };
                Some((to.to_owned(), inner(shape, member, given.remove(from)?)))
            });
            members.collect::<Map<_, _>>().into()
        }
        (Shape::List { member, .. }, Value::Array(items)) => items
            .into_iter()
            .map(|item| inner(member, "member", item))
            .collect(),
        (Shape::Map { value }, Value::Object(entries)) => entries
            .into_iter()
            .map(|(key, item)| (key, inner(value, "value", item)))
            .collect(),
        (Shape::Timestamp, value) if binding.timestamp_format.as_deref() == Some("iso8601") => {
            match direction {
                Direction::Decode => value
                    .as_str()
                    .and_then(scalar::epoch_seconds)
                    .unwrap_or(value),
                Direction::Encode => scalar::text(&Shape::Timestamp, &value).into(),
            }
        }
        (_, value) => value,
    }
}
