//! `squall explain`: prints entries from the tables of `docs/errors`, which are embedded in the binary.

use std::process::ExitCode;

use serde_json::{Value, json};

use crate::client::Output;
use crate::error::CliError;
use crate::output::{Table, View, show};

include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// Arguments of `squall explain`.
#[derive(clap::Args)]
pub struct ExplainArgs {
    /// Error code, such as SQ6006; omit it to list all codes
    code: Option<String>,
}

/// One row of an error page.
struct Entry {
    code: &'static str,
    title: &'static str,
    cause: &'static str,
    advice: &'static str,
}

impl Entry {
    /// Parses a line of a page. `cargo xtask verify` checks that every row has this form.
    fn parse(line: &'static str) -> Option<Self> {
        let (code, rest) = line.strip_suffix(" |")?.split_once("</a>")?.1.split_once(" | **")?;
        let (title, rest) = rest.split_once(".** ")?;
        let (cause, advice) = rest.split_once(" | ")?;
        Some(Self { code, title, cause, advice })
    }
}

/// Returns all entries, sorted by code.
fn entries() -> Vec<Entry> {
    let mut entries: Vec<_> = PAGES.iter().flat_map(|page| page.lines()).filter_map(Entry::parse).collect();
    entries.sort_by_key(|entry| entry.code);
    entries
}

/// Converts a table cell for a terminal. Links become their text, followed by the manual's page.
fn plain(cell: &str) -> String {
    let mut text = String::new();
    let mut rest = cell;
    while let Some((before, after)) = rest.split_once("](")
        && let Some((target, after)) = after.split_once(')')
        && let Some((before, label)) = split_label(before)
    {
        let place = match target.split_once("#sq") {
            Some((_, number)) if number.parse::<u16>().is_ok() => format!("SQ{number}"),
            _ => target.replacen("../", "manual: ", 1).replacen(".md", "", 1),
        };
        text += before;
        text += &if label == place { place } else { format!("{label} ({place})") };
        rest = after;
    }
    (text + rest).replace("<br>", "\n").replace("\\|", "|")
}

/// Splits the text before a link's `](` at the bracket that opens its label, which may contain brackets itself.
fn split_label(text: &str) -> Option<(&str, &str)> {
    let mut openings = text.rmatch_indices('[').map(|(at, _)| (&text[..at], &text[at + 1..]));
    openings.find(|(_, label)| label.matches('[').count() == label.matches(']').count())
}

impl View for Entry {
    fn text(&self, _: bool) -> String {
        let (cause, advice) = (plain(self.cause), plain(self.advice));
        format!("# {}: {}\n\n{cause}\n\n## What to do\n\n{advice}\n", self.code, self.title)
    }

    fn json(&self) -> Value {
        json!({ "code": self.code, "title": self.title, "page": self.text(false) })
    }
}

struct All(Vec<Entry>);

impl View for All {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["CODE", "DESCRIPTION"]);
        for entry in &self.0 {
            table.row([entry.code.to_owned(), entry.title.to_owned()]);
        }
        table.text("")
    }

    fn json(&self) -> Value {
        self.0.iter().map(|entry| json!({ "code": entry.code, "title": entry.title })).collect()
    }
}

/// Prints the entry of one code, or lists all codes.
pub fn run(args: &ExplainArgs, output: Output) -> Result<ExitCode, CliError> {
    match &args.code {
        None => show(&All(entries()), output)?,
        Some(code) => {
            let wanted = code.to_uppercase();
            let digits = wanted.strip_prefix("SQ").unwrap_or(&wanted);
            let entry = entries().into_iter().find(|entry| entry.code[2..] == *digits);
            show(&entry.ok_or_else(|| CliError::NoSuchCode(code.clone()))?, output)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use squall_types::Code;

    use super::*;

    #[test]
    fn every_row_of_the_error_pages_is_an_entry() {
        let entries = entries();
        assert_eq!(entries.len(), PAGES.iter().map(|page| page.matches("<a id=").count()).sum::<usize>());
        for code in Code::all() {
            assert!(entries.iter().any(|entry| entry.code == code.to_string()), "{code}");
        }
        assert!(entries.windows(2).all(|pair| pair[0].code < pair[1].code));
        assert!(entries.iter().all(|entry| !entry.text(false).contains("](")));
    }

    #[test]
    fn links_and_line_breaks_become_plain_text() {
        let cell = "Add `[a]` or [`[b]`](../x.md#b).<br>See [SQ1001](#sq1001) and [this](rust.md#sq1002).";
        assert_eq!(plain(cell), "Add `[a]` or `[b]` (manual: x#b).\nSee SQ1001 and this (SQ1002).");
    }
}
