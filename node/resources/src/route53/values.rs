//! Parses names and record values in Route 53's syntax. Route 53 uses octal escapes, whereas zone files use decimal escapes.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use super::RecordType;

/// A parsed record value. The fields are in wire order. An empty name is the DNS root.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordValue {
    A(Ipv4Addr),
    Aaaa(Ipv6Addr),
    Caa(u8, String, Vec<u8>),
    Cname(String),
    Mx(u16, String),
    Ns(String),
    Ptr(String),
    /// The mailbox is a list of labels, because its first label can contain dots.
    Soa(String, Vec<String>, [u32; 5]),
    Srv([u16; 3], String),
    Txt(Vec<Vec<u8>>),
}

impl RecordValue {
    pub fn parse(record_type: RecordType, text: &str) -> Result<Self, &'static str> {
        let host = |name| {
            if name == "." {
                Ok(String::new())
            } else {
                parse_name(name)
            }
        };
        Ok(
            match (record_type, &Vec::from_iter(text.split_whitespace())[..]) {
                (RecordType::A, [one]) => Self::A(
                    one.parse()
                        .map_err(|_| "Value is not a valid IPv4 address")?,
                ),
                (RecordType::Aaaa, [one]) => Self::Aaaa(
                    one.parse()
                        .map_err(|_| "Value is not a valid IPv6 address")?,
                ),
                (RecordType::Cname, [name]) => Self::Cname(parse_name(name)?),
                (RecordType::Ns, [name]) => Self::Ns(parse_name(name)?),
                (RecordType::Ptr, [name]) => Self::Ptr(parse_name(name)?),
                (RecordType::Mx, &[priority, name]) => Self::Mx(number(priority)?, host(name)?),
                (RecordType::Srv, &[ref first @ .., name]) => {
                    Self::Srv(numbers(first)?, host(name)?)
                }
                (RecordType::Soa, &[server, mailbox, ref rest @ ..]) => {
                    Self::Soa(host(server)?, mailbox_labels(mailbox)?, numbers(rest)?)
                }
                (RecordType::Txt, [_, ..]) => Self::Txt(strings(text)?),
                (RecordType::Caa, &[flags, tag, _, ..]) => {
                    if tag.len() > 15 || !tag.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
                        return Err("The tag has to be 1 to 15 letters and digits");
                    }
                    let rest = &text.trim_start()[flags.len()..].trim_start()[tag.len()..];
                    let [value] = strings(rest)?.try_into().map_err(|_| FIELDS)?;
                    Self::Caa(number(flags)?, tag.to_owned(), value)
                }
                _ => return Err(FIELDS),
            },
        )
    }
}

const FIELDS: &str = "Value has the wrong number of fields";

fn number<T: FromStr>(text: &str) -> Result<T, &'static str> {
    text.parse()
        .map_err(|_| "A field is not a number in the allowed range")
}

fn numbers<T: FromStr, const N: usize>(texts: &[&str]) -> Result<[T; N], &'static str> {
    texts
        .iter()
        .map(|text| number(text))
        .collect::<Result<Vec<T>, _>>()?
        .try_into()
        .map_err(|_| FIELDS)
}

/// The stored form of a name.
pub fn parse_name(text: &str) -> Result<String, &'static str> {
    let name = text
        .strip_suffix('.')
        .unwrap_or(text)
        .replace("\\052", "*")
        .to_ascii_lowercase();
    if name.len() > 253
        || name
            .split('.')
            .any(|label| !(1..=63).contains(&label.len()))
    {
        return Err("A name can have at most 253 characters, and each label must have 1 to 63");
    }
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte))
    {
        return Err(
            "A name can have only ASCII letters, digits, hyphens, underscores and asterisks",
        );
    }
    Ok(name)
}

/// The labels of an SOA record's mailbox, in which an escaped dot does not end a label (RFC 1035, section 8).
fn mailbox_labels(text: &str) -> Result<Vec<String>, &'static str> {
    if text == "." {
        return Ok(Vec::new());
    }
    let text = text.replace("\\056", "\\.").replace("\\052", "*");
    // The two forms have the same length. The masked form shows where each label ends.
    let masked = parse_name(&text.replace("\\.", "-"))?;
    let plain = text.replace("\\.", ".").to_ascii_lowercase();
    let mut rest = plain.chars();
    let labels = masked.split('.').map(|label| {
        let label: String = rest.by_ref().take(label.len()).collect();
        rest.next();
        label
    });
    Ok(labels.collect())
}

/// Quoted strings, with or without spaces between them.
fn strings(text: &str) -> Result<Vec<Vec<u8>>, &'static str> {
    const UNQUOTED: &str = "Value should be enclosed in quotation marks";
    let (mut all, mut rest) = (Vec::new(), text.trim().as_bytes());
    while !rest.is_empty() {
        let mut string = Vec::new();
        rest = rest.strip_prefix(b"\"").ok_or(UNQUOTED)?;
        rest = loop {
            let (byte, after) = match rest {
                [] => return Err(UNQUOTED),
                [b'"', after @ ..] => break after.trim_ascii_start(),
                [
                    b'\\',
                    high @ b'0'..=b'3',
                    middle @ b'0'..=b'7',
                    low @ b'0'..=b'7',
                    after @ ..,
                ] => ((high & 7) << 6 | (middle & 7) << 3 | low & 7, after),
                [b'\\', byte, after @ ..] | [byte, after @ ..] => (*byte, after),
            };
            string.push(byte);
            rest = after;
        };
        if string.len() > 255 {
            return Err(
                "A string can have at most 255 bytes; split it into several quoted strings",
            );
        }
        all.push(string);
    }
    Ok(all)
}
