//! Responses of AWS Query and EC2, in XML.

use bytes::Bytes;
use quick_xml::Writer;
use quick_xml::events::{BytesEnd, BytesStart, BytesText, Event};
use serde_json::Value;

use super::{Protocol, scalar};
use crate::exception::Exception;
use crate::model::Model;
use crate::model::shape::{Shape, ShapeId, Shapes};
use crate::model::wire::Binding;

/// The response document for the output of `operation`. `protocol` is [`Protocol::Query`] or [`Protocol::Ec2Query`].
pub fn encode(
    model: &Model,
    protocol: Protocol,
    operation: &str,
    output: &Value,
    request_id: &str,
) -> Result<Bytes, Exception> {
    let shape = model.find(operation)?.output;
    let members = |xml: &mut Document| xml.content(&model.shapes, shape, output);
    Ok(Document::build(
        &format!("{operation}Response"),
        &model.xml_namespace,
        |xml| {
            if protocol == Protocol::Ec2Query {
                xml.text_element("requestId", request_id);
                members(xml);
            } else {
                xml.element(&format!("{operation}Result"), members);
                xml.element("ResponseMetadata", |xml| {
                    xml.text_element("RequestId", request_id);
                });
            }
        },
    ))
}

/// An XML document that is being written.
pub(super) struct Document(Writer<Vec<u8>>);

impl Document {
    /// Builds a document with the root element `root`. An empty `namespace` is left out.
    pub(super) fn build(root: &str, namespace: &str, content: impl FnOnce(&mut Self)) -> Bytes {
        let mut xml = Self(Writer::new(Vec::new()));
        let namespace = (!namespace.is_empty()).then_some(("xmlns", namespace));
        xml.write(Event::Start(
            BytesStart::new(root).with_attributes(namespace),
        ));
        content(&mut xml);
        xml.write(Event::End(BytesEnd::new(root)));
        xml.0.into_inner().into()
    }

    pub(super) fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.write(Event::Start(BytesStart::new(name)));
        content(self);
        self.write(Event::End(BytesEnd::new(name)));
    }

    pub(super) fn text_element(&mut self, name: &str, text: &str) {
        self.element(name, |xml| xml.text(text));
    }

    /// Writes text, and replaces control characters. XML 1.0 cannot hold most of them even escaped, and a client would fail to
    /// parse the whole response.
    fn text(&mut self, text: &str) {
        let is_illegal = |c: char| {
            (c < ' ' && !matches!(c, '\t' | '\n' | '\r')) || matches!(c, '\u{fffe}' | '\u{ffff}')
        };
        self.write(Event::Text(BytesText::new(
            &text.replace(is_illegal, "\u{fffd}"),
        )));
    }

    fn write(&mut self, event: Event<'_>) {
        self.0
            .write_event(event)
            .expect("writing to a Vec cannot fail");
    }

    /// Writes `value` as the content of the current element.
    pub(super) fn content(&mut self, shapes: &Shapes, id: ShapeId, value: &Value) {
        match shapes.get(id) {
            Shape::Structure(structure) => {
                for (name, item) in value
                    .as_object()
                    .into_iter()
                    .flatten()
                    .filter(|(_, item)| !item.is_null())
                {
                    if let Some(shape) = structure.members.get(name) {
                        self.member(shapes, *shape, name, shapes.binding(id, name), item);
                    }
                }
            }
            Shape::List { .. } => self.items(
                shapes,
                id,
                shapes.binding(id, "member").name("member"),
                value,
            ),
            Shape::Map { .. } => self.items(shapes, id, "entry", value),
            shape => self.text(&scalar::text(shape, value)),
        }
    }

    fn member(
        &mut self,
        shapes: &Shapes,
        id: ShapeId,
        name: &str,
        binding: &Binding,
        value: &Value,
    ) {
        let name = binding.name(name);
        if binding.flattened {
            self.items(shapes, id, shapes.binding(id, "member").name(name), value);
        } else {
            self.element(name, |xml| xml.content(shapes, id, value));
        }
    }

    /// One element called `name` for each item of a list or entry of a map.
    fn items(&mut self, shapes: &Shapes, id: ShapeId, name: &str, value: &Value) {
        match (shapes.get(id), value) {
            (Shape::List { member, .. }, Value::Array(items)) => {
                for item in items {
                    self.element(name, |xml| xml.content(shapes, *member, item));
                }
            }
            (Shape::Map { value: shape }, Value::Object(entries)) => {
                for (key, item) in entries {
                    self.element(name, |xml| {
                        xml.text_element(shapes.binding(id, "key").name("key"), key);
                        xml.member(shapes, *shape, "value", shapes.binding(id, "value"), item);
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        let document = Document::build("a", "", |xml| xml.text_element("b", "</b>&\u{1}"));
        assert_eq!(document, "<a><b>&lt;/b&gt;&amp;\u{fffd}</b></a>");
    }
}
