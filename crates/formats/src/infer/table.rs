//! Finds the delimiter, the quoting and the header of a CSV sample.

use std::collections::BTreeMap;
use std::path::Path;

use squall_types::strip_bom;

use super::MAX_RECORDS;
use super::class::{Class, Context, is_null_marker};
use super::hints::Hints;
use crate::decode::csv::Header;
use crate::dialect::{DELIMITERS, Dialect, Quoting, Splitter};
use crate::error::quote;
use crate::options::{self, is_tsv};
use crate::read::header::{HEADER_LINES, is_comment};
use crate::read::scan::{Framing, Scanner};
use crate::{DecodeOptions, Format, FormatError};

/// The labels with which a spreadsheet's last row sums up the others.
const TOTAL_LABELS: [&str; 5] = ["total", "totals", "grand total", "sum", "subtotal"];
/// The most rows of units that are recognized below a header.
const MAX_UNIT_ROWS: usize = 3;
/// The most rows above a header that are recognized as a summary.
const MAX_SUMMARY_ROWS: usize = 20;

/// A record that is not blank.
struct Row {
    cells: Vec<String>,
    line: u64,
    is_comment: bool,
    /// Whether its quoting is valid, or it has no quotes.
    is_well_formed: bool,
    /// Whether a quoted cell has a doubled quote, which only a writer that quotes produces.
    has_doubled_quote: bool,
    is_before_blank: bool,
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }

    /// Returns `true` if the row was split only between digits, and has another delimiter.
    fn is_split_at_decimal_commas(&self) -> bool {
        let is_digit = |c: char| c.is_ascii_digit();
        let has_delimiter = |cell: &String| cell.bytes().any(|byte| DELIMITERS.contains(&byte));
        self.cells.windows(2).all(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit))
            && self.cells.iter().any(has_delimiter)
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
            let line = strip_bom(line);
            let dialect = dialect.for_header(line);
            let cells = splitter.split_any(line, dialect);
            let is_doubled =
                |cell: &String| cell.contains('"') && line.contains(&format!("\"{}\"", cell.replace('"', "\"\"")));
            let row = Row {
                has_doubled_quote: cells.iter().any(is_doubled),
                cells,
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
        let is_typed = |cell: &str| Class::of(cell, Context::Cell).is_typed();
        // A name such as `0-14` has no letters either, but it stands above numbers.
        let is_data = |(column, cell): (usize, &String)| {
            is_typed(cell) || (is_symbolic(cell) && below(column).all(|other| is_symbolic(other) && !is_typed(other)))
        };
        let is_name = |(column, _): (usize, &String)| {
            below(column).next().is_some() && below(column).all(|other| is_typed(other) || is_symbolic(other))
        };
        if self.has_years_as_names(row) || self.has_dates_as_names(row) {
            None
        } else if cells().any(is_data) {
            Some(false)
        } else if cells().any(is_name) {
            Some(true)
        } else {
            cells().any(|(column, cell)| below(column).any(|other| other == cell)).then_some(false)
        }
    }

    /// Returns `true` for a row such as `region,2024,2025`: labels and years in order, with no years below them.
    fn has_years_as_names(&self, row: usize) -> bool {
        let year = |cell: &str| cell.parse::<i32>().ok().filter(|year| (1900..2100).contains(year));
        let numbers = self.rows[row].cells.iter().enumerate().filter(|(_, cell)| is_symbolic(cell));
        let years: Option<Vec<i32>> = numbers
            .map(|(column, cell)| year(cell).filter(|_| self.below(row, column).any(|other| year(other).is_none())))
            .collect();
        let Some(years) = years.filter(|years| !years.is_empty()) else { return false };
        if years.len() > 1 && years.is_sorted_by(|a, b| a.abs_diff(*b) == 1) {
            return true;
        }

        // Other numbers can look like years by chance, so nothing below may resemble this row.
        let resembles = |cell: &str, other: &str| {
            cell == other || (year(cell).is_some() && other.parse().is_ok_and(|it: i32| (1_000..3_000).contains(&it)))
        };
        let mut cells = self.rows[row].cells.iter().enumerate();
        years.len() < self.rows[row].filled()
            && (years.is_sorted_by(|a, b| a < b) || years.is_sorted_by(|a, b| a > b))
            && cells.all(|(column, cell)| self.below(row, column).all(|other| !resembles(cell, other)))
    }

    /// Returns `true` for a row such as `region,2026-01-01,2026-01-02`: labels and dates, with no dates below them.
    fn has_dates_as_names(&self, row: usize) -> bool {
        let class = |cell: &str| Class::of(cell, Context::Cell);
        let is_date = |cell: &str| matches!(class(cell), Class::Date | Class::Timestamp | Class::LocalDate(_));
        let cells = self.rows[row].cells.iter().enumerate();
        let (dates, labels): (Vec<_>, Vec<_>) = cells.partition(|(_, cell)| is_date(cell));

        // Other dates can be names by the general rules.
        let has_typed_date = dates.iter().any(|(_, cell)| class(cell).is_typed());
        if !has_typed_date || labels.iter().any(|(_, cell)| class(cell).is_typed() || is_symbolic(cell)) {
            return false;
        }

        let below = || dates.iter().flat_map(|(column, _)| self.below(row, *column)).filter(|it| !is_null_marker(it));
        // A record can have a date or two where later ones have a word such as `pending`.
        let is_series =
            dates.len() > 2 || below().all(|cell| matches!(class(cell), Class::Number(_) | Class::Decorated));
        below().next().is_some() && is_series && !below().any(is_date)
    }

    /// Returns `true` if a column holds only numbers, which lines of prose with commas do not have.
    fn has_column_of_numbers(&self) -> bool {
        let is_number = |cell: &str| matches!(Class::of(cell, Context::Cell), Class::Number(_));
        (0..self.width).any(|column| self.regular(0).all(|row| is_number(&row.cells[column])))
    }

    /// Returns the number of rows of units below the header at `row`. Such a row has only words, and only above columns
    /// of numbers and times.
    fn unit_rows(&self, row: usize) -> usize {
        // A count has the unit `[1]`.
        let is_value =
            |cell: &str| Class::of(cell, Context::Cell) != Class::Word || (is_symbolic(cell) && !cell.starts_with('['));
        let is_blank = |cell: &str| cell.is_empty() || is_null_marker(cell);
        let has_only_words = |other: &&Row| {
            other.cells.len() == self.width
                && other.cells.iter().all(|cell| is_blank(cell) || !is_value(cell))
                && !other.cells.iter().all(|cell| is_blank(cell))
        };

        let header = &self.rows[row];
        let count = self.rows[row + 1..].iter().take_while(has_only_words).count();
        let units = &self.rows[row + 1..=row + count];
        if !has_only_words(&header) || count > MAX_UNIT_ROWS || units.iter().any(|other| other.cells == header.cells) {
            return 0;
        }

        let has_values = |column: usize| {
            let mut cells = self.below(row + count, column).filter(|cell| !is_null_marker(cell)).peekable();
            cells.peek().is_some() && cells.all(is_value)
        };
        let is_measured = Vec::from_iter((0..self.width).map(has_values));
        let fits = |other: &Row| {
            other.cells.iter().zip(&is_measured).all(|(cell, is_measured)| *is_measured || is_blank(cell))
        };

        let is_measurement = is_measured.iter().filter(|it| **it).count() > 1;
        if is_measurement && units.iter().all(fits) { count } else { 0 }
    }

    /// Returns the index of the first row below any titles, comments and summary.
    fn first_row(&self) -> usize {
        let first = self.first_full_row();
        let is_named = |row: usize| self.is_header(row) == Some(true) || self.unit_rows(row) > 0;
        if first >= self.rows.len() || is_named(first) {
            return first;
        }

        // A summary such as `Balance;90,00` can have as many cells as the table, which then follows a break.
        let starts_table = |&row: &usize| {
            let above = &self.rows[row - 1];
            let is_break = above.cells.len() == 1 || (above.is_before_blank && !self.rows[row].is_before_blank);
            self.width > 1 && is_break && self.rows[row].cells.len() == self.width && is_named(row)
        };
        (first + 1..self.rows.len().min(MAX_SUMMARY_ROWS)).find(starts_table).unwrap_or(first)
    }

    /// Returns the index of the first row below any titles and comments.
    fn first_full_row(&self) -> usize {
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
                None if self.unit_rows(next) > 0 => row.is_comment || stands_apart,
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

/// Text that may be a table.
pub(super) struct Text<'a> {
    pub text: &'a str,
    /// The number of the text's first line.
    pub line: u64,
    /// Whether the text is the whole input.
    pub end: bool,
    pub path: &'a Path,
    pub hints: &'a Hints,
}

impl Text<'_> {
    fn split(&self, dialect: Dialect) -> Table {
        Table::new(self.text, self.end, dialect)
    }

    /// Splits the sample with the delimiter that gives the most rows of one width.
    fn best_table(&self, options: &DecodeOptions) -> Result<Option<Table>, FormatError> {
        let quoting = Quoting::new(options)?;
        if let Some(delimiter) = options::delimiter(options.delimiter, Format::Csv)? {
            return Ok(Some(self.split(quoting.with_delimiter(delimiter))));
        }

        let is_decimal =
            |around: &[u8]| around[1] != b',' || (around[0].is_ascii_digit() && around[2].is_ascii_digit());
        let has_only_decimal_commas = self.text.as_bytes().windows(3).all(is_decimal);
        let tables = DELIMITERS.map(|it| self.split(quoting.with_delimiter(it)));
        let has_other_header = tables.iter().filter(|table| table.dialect.delimiter != b',').any(|table| {
            let first = table.first_row();
            table.rows.get(first).is_some_and(|row| row.cells.len() > 1 && table.is_header(first) == Some(true))
        });

        Ok(tables.into_iter().rev().max_by_key(|table| {
            let delimiter = table.dialect.delimiter;
            let is_implied = delimiter == b'\t' && is_tsv(self.path);
            let is_chance = |row: &Row| delimiter == b',' && has_other_header && row.is_split_at_decimal_commas();
            let rows = table.regular(0).filter(|row| !is_chance(row)).count();
            (table.width > 1, is_implied, rows, !(delimiter == b',' && has_only_decimal_commas), table.width)
        }))
    }

    /// Sets `escape` or `quote` if the default rules do not suit the quotes of the sample.
    fn choose_quoting(&self, table: Table, options: &mut DecodeOptions) -> Table {
        if options.quote.is_some() || options.escape.is_some() {
            return table;
        }
        if table.dialect.lenient && table.rows.iter().any(|row| row.has_doubled_quote) {
            let quoted = self.split(Dialect { lenient: false, ..table.dialect });
            if quoted.malformed() == 0 {
                options.quote = Some('"'.into());
                return quoted;
            }
        }
        if table.malformed() == 0 {
            return table;
        }

        let escaped = self.split(Dialect { escape: Some(b'\\'), ..table.dialect });
        if escaped.malformed() == 0 {
            options.escape = Some('\\');
            return escaped;
        }
        if table.dialect.lenient {
            options.quote = Some(String::new());
            return self.split(Dialect { quote: None, lenient: false, ..table.dialect });
        }
        table
    }

    /// Returns the label of the input's last row if it looks like a row of totals.
    fn total_label(&self, dialect: Dialect) -> Option<String> {
        if !self.end {
            return None;
        }

        let mut rows = self.text.rsplit(['\n', '\r']).map(|line| Splitter::default().split_any(line, dialect));
        let last = rows.find(|cells| cells.iter().any(|cell| !cell.trim().is_empty()))?;
        let label = last.iter().map(|cell| cell.trim()).find(|cell| !cell.is_empty())?;

        let is_total = TOTAL_LABELS.iter().any(|it| it.eq_ignore_ascii_case(label.trim_end_matches(':')));
        let has_number = last.iter().any(|cell| matches!(Class::of(cell.trim(), Context::Cell), Class::Number(_)));
        (is_total && has_number).then(|| label.to_owned())
    }

    /// Returns the names of the columns, and sets the options of the format. Unless `is_csv` is set, returns `None` for
    /// text that is not a table.
    pub fn layout(
        &self,
        is_csv: bool,
        options: &mut DecodeOptions,
        notes: &mut Vec<String>,
    ) -> Result<Option<Vec<String>>, FormatError> {
        let mut chosen = DecodeOptions { format: Some(Format::Csv), ..options.clone() };
        let Some(table) = self.best_table(&chosen)? else { return Ok(None) };
        let table = self.choose_quoting(table, &mut chosen);
        let first = table.first_row();
        let Some(row) = table.rows.get(first) else { return Ok(None) };

        let given = self.hints.header.or((!chosen.columns.is_empty()).then_some(false));
        let units = if given == Some(false) { 0 } else { table.unit_rows(first) };
        let verdict = given.or_else(|| if units > 0 { Some(true) } else { table.is_header(first) });
        let has_header = verdict != Some(false);
        let count = table.regular(0).count();
        let is_regular =
            table.width > 1 && count + usize::from(row.cells.len() != table.width) > 1 && count * 2 > table.rows.len();
        if !(is_csv || (is_regular && (has_header || table.has_column_of_numbers()))) {
            let help = "if it is a table, set `format`, or use `read_csv` in a query";
            notes.extend(is_regular.then(|| format!("the input is read as lines of text; {help}")));
            return Ok(None);
        }

        if options.quote.is_none() && chosen.quote.as_deref() == Some("") {
            notes.push("some quotes do not enclose a value, so all are read as text; see `quote`".to_owned());
        }
        if let Some(label) = self.total_label(table.dialect) {
            let help = "if it sums up the other rows, leave it out with WHERE";
            notes.push(format!("the last row starts with {}, and is read as data; {help}", quote(&label)));
        }

        *options = chosen;
        if !has_header {
            if options.columns.is_empty() {
                options.columns = (1..=table.width).map(|number| format!("column_{number}")).collect();
            }
            let delimiter = char::from(table.dialect.delimiter);
            options.delimiter = options.delimiter.or((delimiter != ',').then_some(delimiter));
            let help = "name the columns in `columns`, skip titles with `skip_rows`, or set `header` in a query";
            notes.extend(given.is_none().then(|| format!("the first line is not a header; {help}")));
            return Ok(Some(options.columns.clone()));
        }

        let line = |row: &Row| row.line + self.line - 1;
        if units > 0 && options.skip_rows_after_header.is_none() {
            options.skip_rows_after_header = Some(units as u32);
            let lines =
                Vec::from_iter(table.rows[first + 1..=first + units].iter().map(|row| format!("line {}", line(row))));
            let help = "to read them as data, set `skip_rows_after_header` to 0";
            notes.push(format!("the words below the header, on {}, are skipped as units; {help}", lines.join(" and ")));
        }

        let taken = format!("line {} is taken as the header", line(row));
        notes.extend((first > 0).then(|| format!("{taken}, and the lines above it are skipped")));
        notes.extend(
            verdict
                .is_none()
                .then(|| format!("{taken}; if it is data, set `columns`; if it is a title, set `skip_rows`")),
        );
        let used = table.regular(first + 1).map(Row::extent).max().unwrap_or(0);
        Ok(Some(row.cells.iter().take(used.max(row.extent())).cloned().collect()))
    }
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
