//! Scans a client's HTTP/1 byte stream for two conditions that hyper does not report: an incomplete request head, and a head with
//! both `Content-Length` and `Transfer-Encoding`. The scan only observes. hyper alone parses the requests that are forwarded.

/// How many bytes of each line are kept: enough for either header's name and a length.
const LINE_KEPT: usize = 64;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Section {
    #[default]
    RequestLine,
    Headers {
        length: Option<u64>,
        is_chunked: bool,
    },
    ChunkSize,
    Trailers,
}

pub(super) struct Framing {
    section: Section,
    /// The bytes of a body or chunk that come before `section`.
    opaque: u64,
    /// The start of the current line.
    line: [u8; LINE_KEPT],
    line_length: usize,
    pub(super) is_ambiguous: bool,
}

impl Framing {
    pub(super) fn new() -> Self {
        Self {
            section: Section::default(),
            opaque: 0,
            line: [0; LINE_KEPT],
            line_length: 0,
            is_ambiguous: false,
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.section == Section::RequestLine && self.opaque == 0 && self.line_length == 0
    }

    pub(super) fn is_in_head(&self) -> bool {
        matches!(
            (self.section, self.line_length),
            (Section::Headers { .. }, _) | (Section::RequestLine, 1..)
        )
    }

    /// Scans `bytes` and returns whether they count as activity. Bytes that only continue an unfinished head do not count.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_advanced = false;
        while !bytes.is_empty() {
            let (was_in_head, skipped) = (self.is_in_head(), self.opaque.min(bytes.len() as u64));
            (self.opaque, bytes) = (self.opaque - skipped, &bytes[skipped as usize..]);
            has_advanced |=
                skipped > 0 || matches!(self.section, Section::ChunkSize | Section::Trailers);
            if self.section == Section::RequestLine && !was_in_head {
                bytes = bytes.trim_ascii_start();
            }
            let end = memchr::memchr(b'\n', bytes);
            let kept = end.unwrap_or(bytes.len()).min(LINE_KEPT - self.line_length);
            self.line[self.line_length..][..kept].copy_from_slice(&bytes[..kept]);
            self.line_length += kept;
            bytes = end.map_or(&[], |end| &bytes[end + 1..]);
            if end.is_some() {
                self.end_line();
            }
            has_advanced |= was_in_head != self.is_in_head();
        }
        has_advanced
    }

    fn end_line(&mut self) {
        let line = self.line[..std::mem::take(&mut self.line_length)].trim_ascii_end();
        let value = |name: &[u8]| {
            line.split_at_checked(name.len())
                .filter(|(start, _)| start.eq_ignore_ascii_case(name))
                .map(|(_, value)| value)
        };
        (self.section, self.opaque) = match self.section {
            Section::RequestLine => (
                Section::Headers {
                    length: None,
                    is_chunked: false,
                },
                0,
            ),
            Section::Headers { length, is_chunked } if !line.is_empty() => {
                let length = value(b"content-length:")
                    .map(|text| number(text, 10))
                    .or(length);
                let is_chunked = is_chunked || value(b"transfer-encoding:").is_some();
                self.is_ambiguous |= is_chunked && length.is_some();
                (Section::Headers { length, is_chunked }, 0)
            }
            Section::Headers {
                is_chunked: true, ..
            } => (Section::ChunkSize, 0),
            Section::Headers { length, .. } => (Section::RequestLine, length.unwrap_or(0)),
            Section::ChunkSize => match number(line, 16) {
                0 => (Section::Trailers, 0),
                size => (
                    Section::ChunkSize,
                    size.saturating_add(b"\r\n".len() as u64),
                ),
            },
            Section::Trailers if line.is_empty() => (Section::RequestLine, 0),
            Section::Trailers => (Section::Trailers, 0),
        };
    }
}

fn number(text: &[u8], radix: u32) -> u64 {
    let digits = text
        .trim_ascii_start()
        .iter()
        .map_while(|byte| char::from(*byte).to_digit(radix));
    digits.fold(0, |sum, digit| {
        sum.saturating_mul(radix.into())
            .saturating_add(digit.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_headers_count_only_in_one_head_however_it_is_split() {
        let both = "TRANSFER-encoding: chunked\r\nA: b\nContent-Length:1\r\n";
        let (size, start) = (both.len(), "POST / HTTP/1.1\r\n");
        let sized = format!("{start}Content-Length: {size}\r\n\r\n{both}");
        let chunked = format!(
            "{start}Transfer-Encoding: chunked\r\n\r\n{size:x};a=b\r\n{both}\r\n0\r\n{both}\r\n"
        );
        for piece in [1, 7, 1000] {
            let mut framing = Framing::new();
            let mut after = |text: String| {
                text.as_bytes()
                    .chunks(piece)
                    .for_each(|bytes| _ = framing.scan(bytes));
                (framing.is_ambiguous, framing.is_in_head())
            };
            assert_eq!(
                after(format!("{sized}{chunked}\r\n{sized}")),
                (false, false)
            );
            assert_eq!(after(format!("{start}{both}")), (true, true));
        }
    }

    #[test]
    fn only_the_start_and_the_end_of_a_head_are_activity() {
        let mut framing = Framing::new();
        let pieces = [
            "\r\n",
            "PU",
            "T / HTTP/1.1\r\n",
            "Content-Length: 2\r\n",
            "\r\n",
            "a",
            "b",
        ];
        assert_eq!(
            pieces.map(|piece| framing.scan(piece.as_bytes())),
            [false, true, false, false, true, true, true]
        );
    }
}
