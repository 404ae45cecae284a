//! Converts ANSI colours in a program's output to HTML. Other escape sequences are dropped.

use anstyle_parse::{DefaultCharAccumulator, Params, Parser, Perform};
use maud::{Markup, html};

use super::format::visible;

#[derive(Clone, Copy, Default, PartialEq)]
struct Style {
    /// One of the eight basic ANSI colours, which the style sheet keeps readable in both themes.
    colour: Option<u16>,
    is_bold: bool,
}

#[derive(Default)]
struct Runs {
    style: Style,
    all: Vec<(Style, String)>,
}

fn nearest(channels: [u16; 3]) -> u16 {
    let brightest = channels.into_iter().max().unwrap_or(0);
    channels
        .into_iter()
        .zip([1, 2, 4])
        .filter(|it| it.0 > brightest / 2)
        .map(|it| it.1)
        .sum()
}

impl Perform for Runs {
    fn print(&mut self, one: char) {
        match self.all.last_mut() {
            Some((style, text)) if *style == self.style => text.push(one),
            _ => self.all.push((self.style, one.into())),
        }
    }

    fn execute(&mut self, byte: u8) {
        self.print(byte.into());
    }

    fn csi_dispatch(&mut self, params: &Params, _: &[u8], _: bool, action: u8) {
        let mut codes = params.iter().flatten().copied().filter(|_| action == b'm');
        while let Some(code) = codes.next() {
            let mut next = || codes.next().unwrap_or(0);
            match code {
                0 => self.style = Style::default(),
                1 | 22 => self.style.is_bold = code == 1,
                30..=37 | 90..=97 => self.style.colour = Some(code % 10),
                39 => self.style.colour = None,
                38 | 48 => {
                    let colour = match (next(), next()) {
                        (5, index @ ..16) => index % 8,
                        (5, index @ 16..232) => {
                            nearest([36, 6, 1].map(|unit| (index - 16) / unit % 6))
                        }
                        (5, _) => 0,
                        (_, red) => nearest([red, next(), next()]),
                    };
                    if code == 38 {
                        self.style.colour = Some(colour);
                    }
                }
                _ => {}
            }
        }
    }
}

fn runs(text: &str) -> Vec<(Style, String)> {
    let (mut parser, mut runs) = (Parser::<DefaultCharAccumulator>::new(), Runs::default());
    text.trim_end_matches('\r')
        .bytes()
        .for_each(|byte| parser.advance(&mut runs, byte));
    runs.all
}

pub(crate) fn plain(text: &str) -> String {
    runs(text)
        .iter()
        .map(|it| visible(&it.1, usize::MAX))
        .collect()
}

/// Renders at most `max` bytes of `text` with its colours.
pub(crate) fn coloured(text: &str, max: usize) -> Markup {
    html! {
        @for (style, part) in runs(&text[..text.floor_char_boundary(max)]) {
            @let part = visible(&part, max);
            @if style == Style::default() { (part) } @else { i.{ "c" (style.colour.unwrap_or(7)) }.bold[style.is_bold] { (part) } }
        }
        @if text.len() > max { "…" }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn colours_become_classes_and_text_stays_text() {
        let text = "\x1b[1;31m<a>\x1b[m é\x1b[2K\x1b]0;title\x07\x1b[48;5;1;38;2;0;200;0mok\x07\r";
        assert_eq!(
            super::coloured(text, 99).0,
            r#"<i class="c1 bold">&lt;a&gt;</i> é<i class="c2">ok␇</i>"#
        );
        assert_eq!(super::plain(text), "<a> éok␇");
    }
}
