//! A few strokes of SVG. Colours are classes: the page's style decides them, for light and for dark.

use std::fmt::Write as _;

/// A drawing while it is made.
#[derive(Default)]
pub(super) struct Svg {
    text: String,
}

/// A layer of a drawing: what is laid there is behind all that was drawn later.
#[derive(Clone, Copy)]
pub(super) struct Ground(usize);

/// Where something is, in pixels.
#[derive(Clone, Copy)]
pub(super) struct Area {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) width: f64,
    pub(super) height: f64,
}

impl Svg {
    /// A rectangle, with a text that is shown when it is pointed at.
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

    /// A line through points. Where one is missing, it is interrupted.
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

    /// The layer that is drawn next.
    pub(super) fn ground(&self) -> Ground {
        Ground(self.text.len())
    }

    /// Lays a drawing on a layer that others have covered since.
    pub(super) fn lay(&mut self, ground: Ground, other: Self) {
        self.text.insert_str(ground.0, &other.text);
    }

    /// The whole drawing.
    pub(super) fn finish(self, width: f64, height: f64, label: &str) -> String {
        format!(
            "<svg viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\" aria-label=\"{}\">\n{}</svg>\n",
            escape(label),
            self.text
        )
    }
}

/// A text between tags, or in an attribute.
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
    fn what_members_say_cannot_break_the_page() {
        assert_eq!(
            escape("<b a=\"1\">&\u{1b}"),
            "&lt;b a=&quot;1&quot;&gt;&amp; "
        );
    }
}
