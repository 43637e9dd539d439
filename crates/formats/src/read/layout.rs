//! Detects from the start of an input how its records are laid out.

use std::sync::Arc;

use jiter::{Jiter, JiterErrorType, JsonErrorType};

use super::scan::{Framing, Scanner};
use crate::Format;
use crate::decode::csv::{Header, Splitter, is_padded};
use crate::decode::plan::Plan;
use crate::error::quote;

/// The number of bytes after which detection stops waiting for more.
pub(crate) const MAX_HEAD: usize = 1 << 20;
/// The number of lines in which a CSV header is looked for.
pub(crate) const HEADER_LINES: usize = 100;
pub(crate) const DELIMITERS: [u8; 4] = *b",;\t|";
pub(crate) const BOM: &[u8] = "\u{feff}".as_bytes();

/// The framing of an input and the start of its first record.
pub(super) struct Layout {
    pub framing: Framing,
    pub header: Option<Arc<Header>>,
    pub start: usize,
    pub line: u64,
}

/// Detects the layout. Returns `None` if more bytes are needed, which never happens if `end` is set.
pub(super) fn detect(plan: &Plan, head: &[u8], end: bool) -> Result<Option<Layout>, String> {
    if plan.format == Format::Bytes {
        return Ok(Some(Layout { framing: Framing::RawLines, header: None, start: 0, line: 1 }));
    }
    if !end && BOM.starts_with(head) {
        return Ok(None);
    }
    let start = if head.starts_with(BOM) { BOM.len() } else { 0 };
    let framing = match plan.format {
        Format::Csv | Format::Parquet => return csv(plan, head, start, end),
        Format::Json => json(&head[start..], end || head.len() >= MAX_HEAD),
        Format::Avro => return Err("the avro format applies only to messages".to_owned()),
        Format::Text | Format::Bytes => Some(Framing::Lines),
    };
    Ok(framing.map(|framing| Layout { framing, header: None, start, line: 1 }))
}

/// Chooses between one record per line, which is fast and recovers best from damage, and any other JSON.
pub(crate) fn json(head: &[u8], last_chance: bool) -> Option<Framing> {
    let head = head.trim_ascii_start();
    let has_break = |bytes: &[u8]| memchr::memchr2(b'\n', b'\r', bytes).is_some();
    let undecided = |framing| last_chance.then_some(framing);
    let Some((&first, rest)) = head.split_first() else { return undecided(Framing::Lines) };
    let after_blanks = |bytes: &[u8]| bytes.iter().copied().find(|byte| !matches!(byte, b' ' | b'\t'));
    match (first, rest.trim_ascii_start().first()) {
        (b'[', Some(b'{' | b']')) => return Some(Framing::Json),
        (b'[', None) => return undecided(Framing::Lines),
        (b'{', _) if matches!(after_blanks(rest), Some(b'\n' | b'\r')) => return Some(Framing::Json),
        (b'{', _) => {}
        _ => return Some(Framing::Lines),
    }
    let mut parser = Jiter::new(head).with_allow_inf_nan();
    match parser.next_skip() {
        Ok(()) => {
            let (value, rest) = head.split_at(parser.current_index());
            match after_blanks(rest) {
                _ if has_break(value) => Some(Framing::Json),
                Some(b'{' | b',') => Some(Framing::Json),
                Some(_) => Some(Framing::Lines),
                None => undecided(Framing::Lines),
            }
        }
        Err(error) if is_truncation(&error.error_type) => undecided(Framing::Lines),
        Err(_) => Some(Framing::Lines),
    }
}

fn is_truncation(error: &JiterErrorType) -> bool {
    matches!(
        error,
        JiterErrorType::JsonError(
            JsonErrorType::EofWhileParsingList
                | JsonErrorType::EofWhileParsingObject
                | JsonErrorType::EofWhileParsingString
                | JsonErrorType::EofWhileParsingValue
        )
    )
}

/// A line that may be the header.
struct Candidate {
    header: Header,
    start: usize,
    line: u64,
    /// Whether the next record has as many cells.
    confirmed: bool,
}

/// Takes as the header the first line, under any delimiter, that names the most declared fields.
fn csv(plan: &Plan, head: &[u8], start: usize, end: bool) -> Result<Option<Layout>, String> {
    let layout = |header: Header, start, line| {
        if let Some(name) = &header.repeated {
            return Err(format!("several columns are named {}; rename them, or remove the field", quote(name)));
        }
        plan.presence.observe(|field| !header.columns[field].is_empty(), || header.names.clone());
        Ok(Some(Layout { framing: Framing::Csv(header.delimiter), header: Some(Arc::new(header)), start, line }))
    };
    if !plan.columns.is_empty() {
        let names = plan.columns.iter().map(String::as_str);
        return layout(Header::new(plan.delimiter.unwrap_or(b','), "", names, &plan.paths), start, 1);
    }
    if end && head[start..].trim_ascii().is_empty() {
        return Ok(Some(Layout { framing: Framing::Lines, header: None, start, line: 1 }));
    }
    let delimiters = plan.delimiter.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
    let candidates = delimiters.iter().rev().filter_map(|&delimiter| candidate(plan, head, start, end, delimiter));
    let best = candidates.max_by_key(|it| (it.header.matches(), it.header.width));
    let lines = memchr::memchr2_iter(b'\n', b'\r', head).take(2 * HEADER_LINES + 1).count();
    let last_chance = end || head.len() >= MAX_HEAD || lines > 2 * HEADER_LINES;
    match best {
        Some(it) if last_chance || it.confirmed || it.header.matches() == plan.names.len() => {
            layout(it.header, it.start, it.line)
        }
        None if last_chance => Err(no_header(plan, &head[start..])),
        _ => Ok(None),
    }
}

fn candidate(plan: &Plan, head: &[u8], start: usize, end: bool, delimiter: u8) -> Option<Candidate> {
    let (mut scanner, mut splitter) = (Scanner::new(Framing::Csv(delimiter), start, 1), Splitter::new(delimiter));
    let mut best: Option<Candidate> = None;
    for _ in 0..HEADER_LINES {
        let Some(record) = scanner.next(head, end) else { break };
        let line = String::from_utf8_lossy(&head[record.range.clone()]);
        splitter.padded = is_padded(&line, delimiter);
        let header = Header::new(delimiter, &line, splitter.split(&line).iter(), &plan.paths);
        match &mut best {
            Some(best) if header.matches() <= best.header.matches() => {
                best.confirmed |= best.start == record.range.start && header.names.len() == best.header.names.len();
            }
            _ if header.matches() == 0 => {}
            _ => {
                let is_complete = header.matches() == plan.names.len();
                best = Some(Candidate { header, start: scanner.start, line: scanner.start_line, confirmed: false });
                if is_complete {
                    break;
                }
            }
        }
    }
    best
}

fn no_header(plan: &Plan, head: &[u8]) -> String {
    let first = head.trim_ascii_start().split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default();
    if first.contains(&0) || str::from_utf8(first).is_err() {
        return "the input is not UTF-8 text; export it as CSV, or set `encoding`, such as \"windows-1252\"".to_owned();
    }
    format!(
        "no CSV header names any of the fields {}; the first line is {}. Correct `fields` or `delimiter`, or set \
         `columns` if the input has no header",
        plan.names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", "),
        quote(&String::from_utf8_lossy(first)),
    )
}
