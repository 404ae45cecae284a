//! A minimal SVG builder. Elements have CSS classes, and the page's stylesheet sets their colours for light and dark mode.

use std::fmt::Write as _;

/// An SVG image under construction.
#[derive(Default)]
pub(super) struct Svg {
    text: String,
}

/// A position in the drawing order. Elements inserted there appear behind all elements that were added later.
#[derive(Clone, Copy)]
pub(super) struct Layer(usize);

/// A rectangle's position and size, in pixels.
#[derive(Clone, Copy)]
pub(super) struct Area {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) width: f64,
    pub(super) height: f64,
}

impl Svg {
    /// Draws a rectangle with `title` as its tooltip.
    pub(super) fn rect(&mut self, class: &str, area: Area, title: &str) {
        let Area {
            x,
            y,
            width,
            height,
        } = area;
        let _ = write!(
            self.text,
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\""
        );
        if title.is_empty() {
            self.text.push_str("/>\n");
        } else {
            let _ = writeln!(self.text, "><title>{}</title></rect>", escape(title));
        }
    }

    pub(super) fn line(&mut self, class: &str, from: (f64, f64), to: (f64, f64)) {
        let _ = writeln!(
            self.text,
            "<line class=\"{class}\" x1=\"{:.1}\" y1=\"{:.1}\" x2=\"{:.1}\" y2=\"{:.1}\"/>",
            from.0, from.1, to.0, to.1
        );
    }

    pub(super) fn write(&mut self, class: &str, at: (f64, f64), text: &str) {
        let _ = writeln!(
            self.text,
            "<text class=\"{class}\" x=\"{:.1}\" y=\"{:.1}\">{}</text>",
            at.0,
            at.1,
            escape(text)
        );
    }

    /// Draws a line through the points. A `None` leaves a gap.
    pub(super) fn path(&mut self, class: &str, points: impl Iterator<Item = Option<(f64, f64)>>) {
        let mut data = String::new();
        let mut is_down = false;
        for point in points {
            if let Some((x, y)) = point {
                let stroke = if is_down { 'L' } else { 'M' };
                let _ = write!(data, "{stroke}{x:.1} {y:.1}");
            }
            is_down = point.is_some();
        }
        let _ = writeln!(self.text, "<path class=\"{class}\" d=\"{data}\"/>");
    }

    /// The current position in the drawing order.
    pub(super) fn layer(&self) -> Layer {
        Layer(self.text.len())
    }

    /// Inserts the elements of `other` at an earlier position in the drawing order.
    pub(super) fn insert_at(&mut self, layer: Layer, other: Self) {
        self.text.insert_str(layer.0, &other.text);
    }

    /// Returns the complete `<svg>` element.
    pub(super) fn finish(self, width: f64, height: f64, label: &str) -> String {
        format!(
            "<svg viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\" aria-label=\"{}\">\n{}</svg>\n",
            escape(label),
            self.text
        )
    }
}

/// Escapes text for use as element content or as an attribute value.
pub(super) fn escape(text: &str) -> String {
    // Neither XML nor HTML can hold control characters, even escaped.
    quick_xml::escape::escape(
        text.replace(|letter: char| letter.is_control() && letter != '\n', " "),
    )
    .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_control_characters_are_escaped() {
        assert_eq!(
            escape("<b a=\"1\">&\u{1b}"),
            "&lt;b a=&quot;1&quot;&gt;&amp; "
        );
    }
}
