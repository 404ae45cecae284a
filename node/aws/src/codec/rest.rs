//! Code shared by REST JSON and REST XML. It routes a request to its operation, and decodes the members in the path, the query
//! string and the headers.

use http::request::Parts;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::{query, scalar};
use crate::exception::Exception;
use crate::model::shape::{Shape, ShapeId};
use crate::model::wire::Location;
use crate::model::{Model, Operation};

type Labels = Vec<(String, String)>;

/// Finds the request's operation and its labels, which are the path's parameters. If several routes match, the route with the
/// fewest labels wins.
pub(super) fn route<'m>(model: &'m Model, head: &Parts) -> Result<(&'m str, Labels), Exception> {
    let path = head.uri.path();
    let own = model
        .operations
        .iter()
        .map(|(name, operation)| (name, &operation.http));
    let matching = own.chain(&model.unsupported).filter_map(|(name, route)| {
        let route = route
            .as_ref()
            .filter(|route| route.method == head.method.as_str())?;
        Some((name.as_str(), labels(&route.request_uri, path)?))
    });
    match matching.min_by_key(|(_, labels)| labels.len()) {
        Some((name, _)) if model.unsupported.contains_key(name) => {
            Err(Exception::unsupported(name))
        }
        found => {
            found.ok_or_else(|| Exception::unknown_operation(&format!("{} {path}", head.method)))
        }
    }
}

/// Extracts the labels from `path`. Returns `None` if the path does not match `template`.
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

/// Adds the members that are not in the body.
pub(super) fn add_head(
    model: &Model,
    id: ShapeId,
    (head, labels): (&Parts, &Labels),
    input: &mut Map<String, Value>,
) -> Result<(), Exception> {
    let shapes = &model.shapes;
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
                Location::Uri => (labels, name.to_owned()),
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
    Ok(())
}

/// The HTTP status of a successful response.
pub(super) fn status(operation: &Operation) -> u16 {
    operation
        .http
        .as_ref()
        .and_then(|route| route.response_code)
        .unwrap_or(200)
}
