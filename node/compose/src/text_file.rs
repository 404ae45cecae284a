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

/// Decodes UTF-8, or UTF-16 with a byte order mark.
fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // No text file has a zero character, but UTF-16 without a byte order mark reads as UTF-8 with many of them.
    let Some(place) = text.find(|character| {
        character == '\0' || is_malformed && character == char::REPLACEMENT_CHARACTER
    }) else {
        return Ok(text.into_owned());
    };
    let line = text[..place].split('\n').count();
    Err(io::Error::other(format!(
        "line {line} is not {}; save the file as UTF-8",
        encoding.name()
    )))
}

/// Parses YAML. Only `true` and `false` are booleans, so that a value such as `no` or `on` stays text.
pub fn parse_yaml(text: &str) -> Result<Value, String> {
    let options = serde_saphyr::options! { strict_booleans: true, with_snippet: false };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| error.to_string())
}
