//! The subset of REST XML that Route 53 uses. It has no attributes, maps, flattened lists or recursive shapes.

use bytes::Bytes;
use http::HeaderMap;
use http::request::Parts;
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::{BytesStart, Event};
use serde_json::{Map, Value};

use super::xml::Document;
use super::{rest, scalar};
use crate::exception::Exception;
use crate::model::shape::{Shape, ShapeId};
use crate::model::wire::Location;
use crate::model::{self, Model};

/// The most XML elements in a request. Route 53's largest change batch has fewer than half as many.
const ELEMENTS_MAX: usize = 20_000;

/// The operation that a request names, and its input.
pub fn decode<'m>(
    model: &'m Model,
    head: &Parts,
    body: &[u8],
) -> Result<(&'m str, Value), Exception> {
    let (operation, labels) = rest::route(model, head)?;
    let id = model.find(operation)?.input;
    let mut reader = Reader::from_reader(body);
    reader.config_mut().expand_empty_elements = true;
    let mut input = model::into_object(
        Parser {
            model,
            reader,
            elements: 0,
        }
        .document(id)?,
    )?;
    rest::add_head(model, id, (head, &labels), &mut input)?;
    Ok((operation, input.into()))
}

/// The status and body for the output of `operation`. Some members go to `headers`.
pub fn encode(
    model: &Model,
    operation: &str,
    output: Value,
    headers: &mut HeaderMap,
) -> Result<(u16, Bytes), Exception> {
    let (known, mut output) = (model.find(operation)?, model::into_object(output)?);
    output.retain(|member, value| {
        let binding = model.shapes.binding(known.output, member);
        if binding.location == Location::Header
            && let (Ok(name), Some(Ok(value))) = (
                binding.name(member).parse::<http::HeaderName>(),
                value.as_str().map(str::parse),
            )
        {
            headers.insert(name, value);
        }
        binding.location == Location::Body
    });
    let body = Document::build(
        &format!("{operation}Response"),
        &model.xml_namespace,
        |xml| xml.content(&model.shapes, known.output, &output.into()),
    );
    Ok((rest::status(known), body))
}

struct Parser<'a> {
    model: &'a Model,
    reader: Reader<&'a [u8]>,
    elements: usize,
}

impl<'a> Parser<'a> {
    fn invalid(&self, why: impl std::fmt::Display) -> Exception {
        Exception::new(
            self.model.invalid,
            format!(
                "Invalid XML at byte {}: {:.200}",
                self.reader.buffer_position(),
                why.to_string()
            ),
        )
    }

    fn event(&mut self) -> Result<Event<'a>, Exception> {
        self.reader.read_event().map_err(|why| self.invalid(why))
    }

    fn document(&mut self, id: ShapeId) -> Result<Value, Exception> {
        let value = match self.child(true)? {
            Some(_) => self.value(id, "")?,
            None => Map::new().into(),
        };
        self.child(true)?.map_or(Ok(value), |_| {
            Err(self.invalid("there is a second root element"))
        })
    }

    /// Reads the start of the next child element. Returns `None` at the end of the parent.
    fn child(&mut self, is_root: bool) -> Result<Option<BytesStart<'a>>, Exception> {
        loop {
            match self.event()? {
                Event::Start(_) if self.elements == ELEMENTS_MAX => {
                    return Err(
                        self.invalid(format!("there are more than {ELEMENTS_MAX} elements"))
                    );
                }
                Event::Start(start) => {
                    self.elements += 1;
                    return Ok(Some(start));
                }
                Event::End(_) => return Ok(None),
                Event::Eof if is_root => return Ok(None),
                Event::Text(text) if text.trim().is_empty() => {}
                Event::Decl(_) | Event::Comment(_) => {}
                _ => return Err(self.invalid("an element was expected")),
            }
        }
    }

    /// Reads the content and the end of an element. As on AWS, an unknown element is an error.
    fn value(&mut self, id: ShapeId, name: &str) -> Result<Value, Exception> {
        let model = self.model;
        match model.shapes.get(id) {
            Shape::Structure(structure) => {
                let mut members = Map::new();
                while let Some(start) = self.child(false)? {
                    let name = start.local_name().into_inner();
                    let found = structure.members.get(name).filter(|_| {
                        !members.contains_key(name)
                            && model.shapes.binding(id, name).location == Location::Body
                    });
                    let shape = found.ok_or_else(|| {
                        self.invalid(format!("the element {name} was not expected"))
                    })?;
                    members.insert(name.to_owned(), self.value(*shape, name)?);
                }
                Ok(members.into())
            }
            Shape::List { member, .. } => {
                let mut items = Vec::new();
                while self.child(false)?.is_some() {
                    items.push(self.value(*member, name)?);
                }
                Ok(items.into())
            }
            shape => scalar::parse(model, shape, name, &self.text()?),
        }
    }

    fn text(&mut self) -> Result<String, Exception> {
        let mut text = String::new();
        loop {
            match self.event()? {
                Event::Text(part) => text.push_str(&part),
                Event::CData(part) => text.push_str(&part),
                Event::GeneralRef(name) => text.push_str(
                    &unescape(&format!("&{};", &*name)).map_err(|why| self.invalid(why))?,
                ),
                Event::Comment(_) => {}
                Event::End(_) => return Ok(text),
                _ => return Err(self.invalid("text was expected")),
            }
        }
    }
}
