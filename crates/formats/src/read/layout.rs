//! Detects from the start of an input how its records are laid out.

use std::sync::Arc;

use jiter::{Jiter, JiterErrorType, JsonErrorType};
use squall_types::{BOM, strip_bom_bytes};

use super::header;
use super::scan::{Framing, Scanner};
use crate::Format;
use crate::decode::csv::Header;
use crate::decode::plan::Plan;
use crate::dialect::Splitter;

/// The number of bytes after which detection stops waiting for more.
pub(crate) const MAX_HEAD: usize = 1 << 20;
pub(crate) const PREAMBLE: &str = "the JSON document starts with a comment of several lines or a Markdown fence; remove that, or start each line with //";

/// The framing of an input and the start of its first record.
pub(super) struct Layout {
    pub framing: Framing,
    pub header: Option<Arc<Header>>,
    pub start: usize,
    pub line: u64,
}

/// Detects the layout. Returns `None` if more bytes are needed, which never happens if `end` is set.
pub(super) fn detect(plan: &Plan, name: &str, head: &[u8], end: bool) -> Result<Option<Layout>, String> {
    if plan.format == Format::Bytes {
        return Ok(Some(Layout { framing: Framing::RawLines, header: None, start: 0, line: 1 }));
    }
    if !end && BOM.as_bytes().starts_with(head) {
        return Ok(None);
    }
    let mut start = head.len() - strip_bom_bytes(head).len();
    let mut line = 1;
    if plan.format == Format::Json {
        if has_preamble(&head[start..]).is_none() && !end && head.len() < MAX_HEAD {
            return Ok(None);
        }
        let comments = comments(&head[start..]);
        start += comments.len();
        line += memchr::memchr_iter(b'\n', comments).count() as u64;
    }

    let framing = match plan.format {
        Format::Csv | Format::Parquet => return csv(plan, name, head, start, end),
        Format::Json if plan.is_default_format && is_csv(name, &head[start..]) => {
            return Err("this is a CSV file, but it is read as JSON, the default for a folder or a pattern without \
                        an extension; set `format = \"csv\"`"
                .to_owned());
        }
        Format::Json if has_preamble(&head[start..]) == Some(true) => return Err(PREAMBLE.to_owned()),
        Format::Json if !plan.records.is_empty() => Some(Framing::Json),
        Format::Json | Format::DebeziumJson => json(&head[start..], end || head.len() >= MAX_HEAD),
        Format::Protobuf | Format::DebeziumAvro => return Err("this format applies only to messages".to_owned()),
        Format::Avro | Format::Text | Format::Bytes | Format::Regex => Some(Framing::Lines),
    };
    Ok(framing.map(|framing| Layout { framing, header: None, start, line }))
}

/// Returns `true` if the name implies CSV and the text is not JSON.
fn is_csv(name: &str, text: &[u8]) -> bool {
    Format::of_path(name.as_ref()) == Some(Format::Csv)
        && text.trim_ascii_start().first().is_some_and(|byte| !matches!(byte, b'{' | b'['))
}

/// Returns the lines at the start of JSON that are comments, with the blank lines before them.
pub(crate) fn comments(head: &[u8]) -> &[u8] {
    let mut length = 0;
    let mut end = 0;
    for line in head.split_inclusive(|byte| *byte == b'\n').take_while(|line| line.ends_with(b"\n")) {
        length += line.len();
        match line.trim_ascii() {
            [] => {}
            // The line may end earlier for a reader that accepts every line ending.
            text if text.contains(&b'\r') => break,
            [b'#', ..] | [b'/', b'/', ..] | [b'/', b'*', .., b'*', b'/'] => end = length,
            _ => break,
        }
    }
    &head[..end]
}

/// Returns `true` if comments or a fence come before a document of several lines, which would be read line by line.
/// Returns `None` until the first line after them is complete.
pub(crate) fn has_preamble(head: &[u8]) -> Option<bool> {
    let is_comment = |line: &[u8]| matches!(line.trim_ascii_start().first(), Some(b'/' | b'#' | b'`'));
    if !is_comment(head) {
        return Some(false);
    }
    let mut lines = head.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let first = lines.find(|line| !is_comment(line) && !line.trim_ascii().is_empty())?;
    Some(matches!(first.trim_ascii(), [b'[', ..] | b"{"))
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
        Err(error) if is_truncation(&error.error_type) => {
            // A record that is cut off can continue into the next line by chance, but not into a third.
            let lines = head.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
            undecided(if lines.take(3).count() == 3 { Framing::Json } else { Framing::Lines })
        }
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

fn csv(plan: &Plan, name: &str, head: &[u8], start: usize, end: bool) -> Result<Option<Layout>, String> {
    let is_full = head.len() >= MAX_HEAD;
    let incomplete = |option| match (end, is_full) {
        (true, _) => Ok(Some(Layout { framing: Framing::Lines, header: None, start: head.len(), line: 1 })),
        (false, true) => Err(format!("the rows that `{option}` skips are larger than 1 MiB; lower it")),
        (false, false) => Ok(None),
    };

    let mut lines = Scanner::new(Framing::Lines, start, 1);
    if !(0..plan.skip_rows).all(|_| lines.next(head, end).is_some()) {
        return incomplete("skip_rows");
    }
    if end && head[lines.start..].trim_ascii().is_empty() {
        return Ok(Some(Layout { framing: Framing::Lines, header: None, start: lines.start, line: lines.start_line }));
    }

    let Some(found) = header::find(plan, name, head, (lines.start, lines.start_line), end, is_full)? else {
        return Ok(None);
    };
    let dialect = found.header.dialect;
    let framing = Framing::Csv(dialect, Some(found.header.width));

    let mut rows = Scanner::new(framing, found.start, found.line);
    let mut skipped = 0;
    while skipped < plan.skip_rows_after_header {
        let Some(record) = rows.next(head, end) else { return incomplete("skip_rows_after_header") };
        let cells = Splitter::default().split_any(&String::from_utf8_lossy(&head[record.range]), dialect);
        skipped += u32::from(cells.iter().any(|cell| !cell.is_empty()));
    }
    Ok(Some(Layout { framing, header: Some(Arc::new(found.header)), start: rows.start, line: rows.start_line }))
}
