//! What commands print: tables without borders, or the API's own JSON.

use quorate_operations::WithJson;
use std::io::{self, Write};

use clap::ValueEnum;
use comfy_table::{Cell, ContentArrangement, Table, presets};
pub(crate) use quorate_presentation::{row, short, time};
use serde::Serialize;
use serde_json::json;

use crate::escape;
use crate::failure::Failure;

/// The form of a command's output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable tables and text.
    #[default]
    Table,
    /// JSON with the API's own field names, as `aws ecs` prints it.
    Json,
}

/// Renders a table with a header line, and two spaces between columns.
pub(crate) fn table(heads: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    // Never wrapped: a row is a line, so that `grep` and `awk` work on it.
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(heads.iter().map(Cell::new));
    for row in rows {
        table.add_row(row.into_iter().map(|text| {
            if text.is_empty() {
                "-".to_owned()
            } else {
                escape::value(&text)
            }
        }));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table
        .lines()
        .map(|line| line.trim_end().to_owned() + "\n")
        .collect()
}

/// Prints a response in the requested format. `as_table` renders the human-readable form.
pub(crate) fn show<T>(
    format: Format,
    response: &WithJson<T>,
    as_table: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    match format {
        Format::Table => print(&as_table(response)),
        Format::Json => print(&format!("{:#}\n", response.json)),
    }
}

/// Prints `text` for people, or else `value` as JSON.
pub(crate) fn show_text(format: Format, value: &impl Serialize, text: &str) -> Result<(), Failure> {
    match format {
        Format::Table => print(text),
        Format::Json => print(&format!("{:#}\n", json!(value))),
    }
}

/// Writes to standard output, with control characters escaped. A closed pipe (`| head`) is not a failure.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    write(&escape::lines(text))
}

/// As [`print`], in place of the last `lines` lines of the terminal.
pub(crate) fn print_over(lines: usize, text: &str) -> Result<(), Failure> {
    match lines {
        0 => print(text),
        _ => write(&format!("\x1b[{lines}A\r\x1b[J{}", escape::lines(text))),
    }
}

/// Renders a flag for a table. An unknown value gives an empty cell.
pub(crate) fn yes_or_no(flag: impl Into<Option<bool>>) -> &'static str {
    flag.into().map_or("", |it| if it { "yes" } else { "no" })
}

fn write(text: &str) -> Result<(), Failure> {
    match io::stdout()
        .write_all(text.as_bytes())
        .and_then(|()| io::stdout().flush())
    {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_heads_and_no_borders() {
        let rows = [
            vec!["n1".to_owned(), "LEADER".to_owned()],
            vec!["node-two".to_owned(), String::new()],
        ];
        assert_eq!(
            table(&["NODE", "ROLE"], rows),
            "NODE      ROLE\nn1        LEADER\nnode-two  -\n"
        );
        assert_eq!(table(&["NODE", "ROLE"], []), "NODE  ROLE\n");
    }

    #[test]
    fn a_long_row_stays_on_its_line() {
        let arn = "arn:aws:ecs:us-east-1:000000000000:task/default/".repeat(5);
        assert_eq!(
            table(&["A", "B"], [vec![arn, "x".to_owned()]])
                .lines()
                .count(),
            2
        );
    }
}
