//! Finds the delimiter, the quoting, the header and the number format of a CSV sample.

use std::collections::BTreeMap;
use std::path::Path;

use super::column::{MAX_FIELDS, MAX_RECORDS, Observed, classify, is_null_marker, is_number, plain_number};
use crate::decode::csv::Header;
use crate::dialect::{DELIMITERS, Dialect, Quoting, Splitter};
use crate::error::quote;
use crate::options::is_tsv;
use crate::read::header::{HEADER_LINES, is_comment};
use crate::read::scan::{Framing, Scanner};
use crate::{DecodeOptions, FieldType, Format};

/// A record that is not blank.
struct Row {
    cells: Vec<String>,
    line: u64,
    is_comment: bool,
    /// Whether its quoting is valid, or it has no quotes.
    is_well_formed: bool,
    is_before_blank: bool,
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// Returns the number of cells, without empty ones at the end.
    fn extent(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
    }
}

/// The sample, split with one dialect.
struct Table {
    dialect: Dialect,
    rows: Vec<Row>,
    /// The most common number of cells.
    width: usize,
}

impl Table {
    fn new(text: &str, end: bool, dialect: Dialect) -> Self {
        let table = Self::split(text, end, dialect, None);
        // Stray quotes in TSV are recognized by the number of columns.
        if dialect.lenient { Self::split(text, end, dialect, Some(table.width)) } else { table }
    }

    fn split(text: &str, end: bool, dialect: Dialect, width: Option<usize>) -> Self {
        let (mut scanner, mut splitter) = (Scanner::new(Framing::Csv(dialect, width), 0, 1), Splitter::default());
        let mut rows: Vec<Row> = Vec::new();
        while rows.len() < MAX_RECORDS
            && let Some(record) = scanner.next(text.as_bytes(), end)
        {
            let line = text.get(record.range).unwrap_or_default();
            // Each of several concatenated files can have a byte order mark.
            let line = line.strip_prefix('\u{feff}').unwrap_or(line);
            let dialect = dialect.for_header(line);
            let row = Row {
                cells: splitter.split_any(line, dialect),
                line: record.line,
                is_comment: is_comment(line),
                is_well_formed: splitter.split(line, Dialect { lenient: false, ..dialect }).is_ok(),
                is_before_blank: false,
            };
            match rows.last_mut() {
                _ if row.filled() > 0 => rows.push(row),
                Some(last) => last.is_before_blank = true,
                None => {}
            }
        }
        let mut counts = BTreeMap::<usize, usize>::new();
        for row in &rows {
            *counts.entry(row.cells.len()).or_default() += usize::from(!row.is_comment);
        }
        let width = counts.into_iter().max_by_key(|&(width, count)| (count, width)).map_or(0, |(width, _)| width);
        Self { dialect, rows, width }
    }

    /// Returns the rows from index `from` that have the most common number of cells.
    fn regular(&self, from: usize) -> impl Iterator<Item = &Row> {
        self.rows.iter().skip(from).filter(|row| row.cells.len() == self.width)
    }

    fn malformed(&self) -> usize {
        self.rows.iter().filter(|row| !row.is_well_formed).count()
    }

    /// Returns the values of a column below the row with index `row`, without repeats of that row.
    fn below(&self, row: usize, column: usize) -> impl Iterator<Item = &str> {
        let others = self.regular(row + 1).filter(move |other| other.cells != self.rows[row].cells);
        others.filter_map(move |other| other.cells.get(column)).map(String::as_str).filter(|cell| !cell.is_empty())
    }

    /// Returns `Some(true)` if a row has names above values, `Some(false)` if it has values, and otherwise `None`.
    fn is_header(&self, row: usize) -> Option<bool> {
        let cells =
            || self.rows[row].cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty() && !is_null_marker(cell));
        let below = |column| self.below(row, column).filter(|cell| !is_null_marker(cell)).take(HEADER_LINES);
        let is_typed = |cell: &str| classify(cell) != FieldType::Text || is_number(cell, ',') || is_number(cell, '.');
        // A name such as `0-14` has no letters either, but it stands above numbers.
        let is_data = |(column, cell): (usize, &String)| {
            is_typed(cell) || (is_symbolic(cell) && below(column).all(|other| is_symbolic(other) && !is_typed(other)))
        };
        let is_name = |(column, _): (usize, &String)| {
            below(column).next().is_some() && below(column).all(|other| is_typed(other) || is_symbolic(other))
        };
        if self.has_years_as_names(row) {
            None
        } else if cells().any(is_data) {
            Some(false)
        } else if cells().any(is_name) {
            Some(true)
        } else {
            cells().any(|(column, cell)| below(column).any(|other| other == cell)).then_some(false)
        }
    }

    /// Returns `true` for a row such as `region,2024,2025`: labels and consecutive years, with no years below them.
    fn has_years_as_names(&self, row: usize) -> bool {
        let year = |cell: &str| cell.parse::<i32>().ok().filter(|year| (1900..2100).contains(year));
        let numbers = self.rows[row].cells.iter().enumerate().filter(|(_, cell)| is_symbolic(cell));
        let years: Option<Vec<i32>> = numbers
            .map(|(column, cell)| year(cell).filter(|_| self.below(row, column).any(|other| year(other).is_none())))
            .collect();
        years.is_some_and(|years| years.len() > 1 && years.is_sorted_by(|a, b| a.abs_diff(*b) == 1))
    }

    /// Returns the index of the first row below any titles and comments.
    fn first_row(&self) -> usize {
        let used = self.regular(0).map(Row::extent).max().unwrap_or(0);
        let most = self.regular(0).map(Row::filled).max().unwrap_or(0);
        let is_full = |&row: &usize| self.rows[row].cells.len() >= used && self.rows[row].filled() * 2 > most;
        let mut candidates = (0..self.rows.len().min(HEADER_LINES)).filter(is_full);
        let mut first = candidates.next().unwrap_or(0);
        for next in candidates {
            let (row, next_row) = (&self.rows[first], &self.rows[next]);
            let stands_apart = row.cells.len() != self.width || (row.is_before_blank && !next_row.is_before_blank);
            let is_title = match self.is_header(next) {
                Some(true) => row.is_comment || stands_apart,
                None => row.cells[0].starts_with("# ") || row.cells[0].starts_with("//"),
                Some(false) => row.is_comment && next_row.is_comment,
            };
            if !is_title {
                break;
            }
            first = next;
        }
        first
    }
}

/// Returns `true` for text that is unlikely to be a name, such as a date, a time, a price or an address.
fn is_symbolic(cell: &str) -> bool {
    let is_address = cell.contains("://") || cell.split_once('@').is_some_and(|(_, host)| host.contains('.'));
    is_address || (cell.contains(|c: char| c.is_ascii_digit()) && !cell.contains(char::is_alphabetic))
}

/// Splits the sample with the delimiter that gives the most rows of one width.
fn best_table(text: &str, end: bool, path: &Path) -> Option<Table> {
    let is_decimal = |around: &[u8]| around[1] != b',' || (around[0].is_ascii_digit() && around[2].is_ascii_digit());
    let has_only_decimal_commas = text.as_bytes().windows(3).all(is_decimal);
    let tables = DELIMITERS.into_iter().rev().map(|it| Table::new(text, end, Quoting::default().with_delimiter(it)));
    tables.max_by_key(|table| {
        let (delimiter, rows) = (table.dialect.delimiter, table.regular(0).count());
        let is_implied = delimiter == b'\t' && is_tsv(path);
        (table.width > 1, is_implied, rows, !(delimiter == b',' && has_only_decimal_commas), table.width)
    })
}

/// Sets `escape` or `quote` if the sample has quotes that the default rules find malformed.
fn choose_quoting(table: Table, text: &str, end: bool, options: &mut DecodeOptions) -> Table {
    if table.malformed() == 0 {
        return table;
    }
    let escaped = Table::new(text, end, Dialect { escape: Some(b'\\'), ..table.dialect });
    if escaped.malformed() == 0 {
        options.escape = Some('\\');
        return escaped;
    }
    if table.dialect.lenient {
        options.quote = Some(String::new());
        return Table::new(text, end, Dialect { quote: None, lenient: false, ..table.dialect });
    }
    table
}

/// Returns the columns and their names, and sets the options of the format. Returns `None` for other text.
pub(super) fn columns(
    text: &str,
    end: bool,
    path: &Path,
    options: &mut DecodeOptions,
    notes: &mut Vec<String>,
) -> Option<(Vec<Observed>, Vec<String>)> {
    let mut chosen = DecodeOptions { format: Some(Format::Csv), ..options.clone() };
    let table = choose_quoting(best_table(text, end, path)?, text, end, &mut chosen);
    let first = table.first_row();
    let (row, verdict, count) = (table.rows.get(first)?, table.is_header(first), table.regular(0).count());
    let has_header = verdict != Some(false);
    let is_table = table.width > 1
        && has_header
        && count + usize::from(row.cells.len() != table.width) > 1
        && count * 2 > table.rows.len();
    if !is_table && Format::of_path(path).is_none() {
        return None;
    }
    *options = chosen;
    let from = if has_header { first + 1 } else { 0 };
    let mut names = row.cells.clone();
    if has_header {
        let used = table.regular(from).map(Row::extent).max().unwrap_or(0);
        names.truncate(used.max(row.extent()));
        let line = row.line;
        notes.extend(
            (first > 0).then(|| format!("line {line} is taken as the header, and the lines above it are skipped")),
        );
        notes.extend(
            verdict.is_none().then(|| format!("line {line} is taken as the header; if it is data, set `columns`")),
        );
    } else {
        names = (1..=table.width).map(|number| format!("column_{number}")).collect();
        options.columns.clone_from(&names);
        options.delimiter = (table.dialect.delimiter != b',').then_some(char::from(table.dialect.delimiter));
        notes.push("the first line is not a header; name the columns in `columns` and `fields`".to_owned());
    }
    let mut columns: Vec<Observed> = paths(&names).into_iter().map(Observed::new).collect();
    for other in table.regular(from).filter(|other| !has_header || other.cells != row.cells) {
        for (column, cell) in columns.iter_mut().zip(&other.cells).take(MAX_FIELDS).filter(|it| !it.1.is_empty()) {
            let text = plain_number(cell);
            column.values.push((classify(&text), text));
        }
    }
    options.decimal_separator = choose_separator(&mut columns, table.dialect.delimiter, notes);
    Some((columns, names))
}

/// Decides whether numbers have a decimal comma, and marks the columns for which the sample cannot tell.
fn choose_separator(columns: &mut [Observed], delimiter: u8, notes: &mut Vec<String>) -> Option<char> {
    fn values(column: &Observed) -> impl Iterator<Item = &str> {
        column.values.iter().map(|(_, text)| text.as_str()).filter(|text| !is_null_marker(text))
    }
    let fits = |column: &Observed, decimal| values(column).all(|text| is_number(text, decimal));
    let proof = |decimal, other| {
        let proves = |text: &&str| text.contains(decimal) && !is_number(text, other);
        columns.iter().filter(|column| fits(column, decimal)).flat_map(values).find(proves).map(quote)
    };
    let (comma, has_point) = (proof(',', '.'), proof('.', ',').is_some());
    // Spreadsheets write semicolons where the comma is the decimal separator. Elsewhere, `1,5` may be a list.
    if let Some(example) = comma.as_ref().filter(|_| delimiter == b';' && !has_point) {
        notes.push(format!(
            "numbers such as {example} have a decimal comma, so `1.250` is 1250; see `decimal_separator`"
        ));
        for column in columns {
            // The option rejects decimal points, so a column that does not fit it cannot be a number.
            column.is_ambiguous = !fits(column, ',') && values(column).any(|text| classify(text) == FieldType::Float);
            for (kind, text) in column.values.iter_mut().filter(|(_, text)| is_number(text, ',')) {
                *kind = classify(&text.replace('.', "").replace(',', "."));
            }
        }
        return Some(',');
    }
    if comma.is_some() || (delimiter == b';' && !has_point) {
        for column in columns {
            column.is_ambiguous = fits(column, ',') && values(column).any(|text| text.contains('.'));
        }
    }
    None
}

/// Returns the path of each column: its name, with a number if the name is empty or repeated.
pub(super) fn paths(names: &[String]) -> Vec<String> {
    // Name -> the number of columns that have it, and how many of those have been visited.
    let mut counts = BTreeMap::<&str, (usize, usize)>::new();
    names.iter().for_each(|name| counts.entry(name).or_default().0 += 1);
    let mut paths = Vec::new();
    for (index, name) in names.iter().enumerate() {
        let (total, visited) = counts.entry(name).or_default();
        *visited += 1;
        paths.push(match name.trim().trim_matches('"') {
            "" => format!("#{}", index + 1),
            name if *total > 1 => format!("{name}#{visited}"),
            name => name.to_owned(),
        });
    }
    paths
}

/// Returns `true` if `name` selects the same column of `header` as `path` does, and no other.
pub(super) fn is_same_column(header: &[String], name: &str, path: &str) -> bool {
    let fields = [vec![name.to_owned()], vec![path.to_owned()]];
    let Header { columns, repeated, .. } = Header::new(Quoting::default().with_delimiter(b','), "", header, &fields);
    repeated.is_none() && !columns[0].is_empty() && columns[0] == columns[1]
}
