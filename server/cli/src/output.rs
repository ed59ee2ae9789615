//! [`Output`]: prints the results of all commands, as JSON or as a table.
//!
//! A command builds a serializable value. JSON output has it unchanged. A table has the same
//! fields: two columns for an object, and a row per object for a list. Ids and zxids are strings
//! ([`id`]), because JSON numbers lose digits beyond 2^53. Results go to standard output,
//! everything else to standard error, where `--quiet` suppresses it. Control characters are escaped
//! everywhere, except in data that was requested unchanged ([`Output::raw`]).
//!
//! Not here: colours.

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use quorate_common::printable;
use serde::Serialize;
use serde_json::Value;

use crate::exit::{Failure, Outcome};
pub use quorate_common::json::{acl, data, id, stat};

/// The format of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table, for people.
    #[default]
    Table,
    /// JSON, for programs. Its fields are stable.
    Json,
}

/// How to print results.
#[derive(Clone, Copy, Debug, Default)]
pub struct Output {
    /// Table or JSON.
    pub format: Format,
    /// Whether to print only results.
    pub quiet: bool,
}

impl Output {
    /// Whether results are JSON.
    pub fn is_json(self) -> bool {
        self.format == Format::Json
    }

    /// Prints a result.
    ///
    /// Errors: standard output is closed.
    pub fn show(self, result: &impl Serialize) -> Outcome {
        let unreadable = |error: serde_json::Error| Failure::failed(error.to_string());
        if self.is_json() {
            // Serialized directly, because a `Value` would round long numbers.
            return self.line(&serde_json::to_string(result).map_err(unreadable)?);
        }
        let value = serde_json::to_value(result).map_err(unreadable)?;
        if value.as_array().is_some_and(Vec::is_empty) { Ok(()) } else { self.line(&table(&value)) }
    }

    /// Prints text and a newline, in one write.
    ///
    /// Errors: standard output is closed.
    pub fn line(self, text: &str) -> Outcome {
        let text = if self.is_json() { printable::json(text) } else { printable::lines(text) };
        self.raw(format!("{text}\n").as_bytes())
    }

    /// Prints one event or record with text of other clients, which can't begin another line.
    ///
    /// Errors: standard output is closed.
    pub fn record(self, text: &str) -> Outcome {
        if self.is_json() { self.line(text) } else { self.line(&printable::line(text)) }
    }

    /// Prints data of a user: unchanged into files and pipes; on a terminal escaped, and with a
    /// newline at the end.
    ///
    /// Errors: standard output is closed.
    pub fn data(self, bytes: &[u8]) -> Outcome {
        if !self.is_terminal() {
            return self.raw(bytes);
        }
        let text = String::from_utf8_lossy(bytes);
        let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        self.raw(format!("{}{end}", printable::lines(&text)).as_bytes())
    }

    /// Prints bytes unchanged.
    ///
    /// Errors: standard output is closed. But if a pipe was closed by its reader, the process exits
    /// without an error.
    pub fn raw(self, bytes: &[u8]) -> Outcome {
        let mut out = io::stdout().lock();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            other => Ok(other?),
        }
    }

    /// Prints a message that isn't a result, on standard error.
    pub fn remark(self, text: &str) {
        if !self.quiet {
            // Standard error may be closed, which is no reason to fail.
            let _ = writeln!(io::stderr(), "{}", printable::lines(text));
        }
    }

    /// Whether standard output is a terminal.
    pub fn is_terminal(self) -> bool {
        io::stdout().is_terminal()
    }
}

fn table(value: &Value) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                table.add_row([heading(name).to_owned(), field(name, value)]);
            }
        }
        Value::Array(rows) => {
            let Some(Value::Object(first)) = rows.first() else {
                return rows.iter().map(cell).collect::<Vec<_>>().join("\n");
            };
            table.set_header(first.keys().map(|name| heading(name).to_uppercase()));
            for row in rows {
                table.add_row(
                    first.keys().map(|name| {
                        row.get(name).map_or_else(String::new, |cell| field(name, cell))
                    }),
                );
            }

            for (name, column) in first.keys().zip(0..) {
                if !is_time(name)
                    && rows.iter().all(|row| row.get(name).is_some_and(Value::is_number))
                    && let Some(column) = table.column_mut(column)
                {
                    column.set_cell_alignment(CellAlignment::Right);
                }
            }
        }
        other => return cell(other),
    }

    // Removes the space that the table has before its first column.
    let trimmed = |line: String| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned();
    table.lines().map(trimmed).collect::<Vec<_>>().join("\n")
}

/// Whether a field is a time in ms since 1970, which tables show as a date.
fn is_time(name: &str) -> bool {
    matches!(name, "ctime_ms" | "mtime_ms")
}

fn heading(name: &str) -> &str {
    if is_time(name) { name.trim_end_matches("_ms") } else { name }
}

fn field(name: &str, value: &Value) -> String {
    match value.as_i64().filter(|_| is_time(name)) {
        // The root and the system's znodes have no creation time.
        Some(0) => "-".into(),
        Some(ms) => printable::time(ms),
        None => cell(value),
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => printable::line(text).into_owned(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        Value::Array(items) if !items.iter().any(Value::is_object) => {
            items.iter().map(cell).collect::<Vec<_>>().join(",")
        }
        other => printable::line(&other.to_string()).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tables_show_the_same_fields_as_json() {
        let rows =
            json!([{"name": "a", "size": 5, "up": true}, {"name": "bb", "size": 12, "up": false}]);
        let text = table(&rows);
        let lines: Vec<Vec<&str>> =
            text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines, [["NAME", "SIZE", "UP"], ["a", "5", "yes"], ["bb", "12", "no"]]);
        let one = table(&json!({"leader": "2", "members": ["1", "2"], "none": null}));
        let lines: Vec<Vec<&str>> =
            one.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines, [["leader", "2"], ["members", "1,2"], ["none", "-"]]);
    }

    #[test]
    fn columns_are_below_their_headings() {
        let rows = json!([{"id": 1, "role": "leader"}, {"id": 12, "role": "follower"}]);
        assert_eq!(table(&rows), "ID  ROLE\n 1  leader\n12  follower");
    }

    #[test]
    fn cells_have_dates_and_no_control_characters() {
        let stat =
            json!({"ctime_ms": 1_797_783_849_692_i64, "mtime_ms": 0, "name": "a\u{1b}[31m\nb"});
        let lines: Vec<String> = table(&stat).lines().map(str::to_owned).collect();
        assert_eq!(
            lines,
            ["ctime  2026-12-20 16:24:09 UTC", "mtime  -", "name   a\\u{1b}[31m\\nb"]
        );
    }
}
