//! Reads the text files that users write, and parses YAML.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde_json::Value;

/// The default size limit, which equals the API's limit for a request.
const FILE_MAX_BYTES: u64 = 1 << 20;

/// Reads a text file of up to 1 MiB, in UTF-8 or UTF-16. The path `-` means standard input.
pub fn text(path: &Path) -> io::Result<String> {
    text_up_to(path, FILE_MAX_BYTES)
}

/// Reads a text file of up to `max_bytes`, in UTF-8 or UTF-16. The path `-` means standard input.
pub fn text_up_to(path: &Path, max_bytes: u64) -> io::Result<String> {
    let text = decode(&read(path, max_bytes)?)?;
    Ok(if text.contains('\n') {
        text
    } else {
        text.replace('\r', "\n")
    })
}

fn read(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let source: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    let mut bytes = Vec::new();
    source.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!(
            "it has more than {max_bytes} bytes"
        )));
    }
    Ok(bytes)
}

/// Decodes UTF-8 or UTF-16. Without a byte order mark, a zero byte in the first character identifies UTF-16 and its byte order.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
        text.ok_or_else(|| io::Error::other("it is not valid UTF-16"))
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => utf16(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let line = bytes[..error.utf8_error().valid_up_to()]
                .split(|byte| *byte == b'\n')
                .count();
            io::Error::other(format!("line {line} is not UTF-8; save the file as UTF-8"))
        })?,
    };
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Parses YAML. Only `true` and `false` are booleans, so that a value such as `no` or `on` stays text.
pub fn parse_yaml(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())
}
