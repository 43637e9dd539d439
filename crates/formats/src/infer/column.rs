//! Chooses the type of a field from the values in the sample.

use crate::convert::number::{self, is_code};
use crate::convert::time;
use crate::error::quote;
use crate::{Field, FieldType, TimeUnit};

pub(super) const MAX_RECORDS: usize = 1_000;
pub(super) const MAX_FIELDS: usize = 200;
/// Words that often stand for a missing value, in lower case.
const NULL_MARKERS: [&str; 12] = ["na", "n/a", "#n/a", "n.a.", "<na>", "null", "none", "nil", "\\n", "-", "--", "?"];

/// The values seen at one path.
pub(super) struct Observed {
    pub path: String,
    pub values: Vec<(FieldType, String)>,
    /// Whether the values are numbers whose separators can be read in two ways.
    pub is_ambiguous: bool,
}

impl Observed {
    pub fn new(path: String) -> Self {
        Self { path, values: Vec::new(), is_ambiguous: false }
    }

    /// Returns the narrowest type that holds the values, or `None` if there are none.
    fn kind(&self, is_ignored: impl Fn(&str) -> bool) -> Option<FieldType> {
        let values = || self.values.iter().filter(|(_, text)| !is_ignored(text));
        let is_special =
            |text: &str| ["nan", "inf", "-inf", "infinity", "-infinity"].iter().any(|it| it.eq_ignore_ascii_case(text));
        let has = |wanted| values().any(|(kind, _)| *kind == wanted);
        let (has_floats, has_ints) = (has(FieldType::Float), has(FieldType::Int));
        // On their own, `NaN` and `12E3` are more likely words and codes.
        let in_context = |(kind, text): &(FieldType, String)| match kind {
            FieldType::Text if (has_floats || has_ints) && is_special(text) => FieldType::Float,
            FieldType::Text
                if has_floats && !is_code(text) && text.contains(['e', 'E']) && number::float(text, None).is_ok() =>
            {
                FieldType::Float
            }
            _ => *kind,
        };
        values().map(in_context).reduce(widen).map(|kind| if self.is_ambiguous { FieldType::Text } else { kind })
    }

    pub fn field(&self, name: &str, notes: &mut Vec<String>) -> Field {
        let (Some(kind), Some((_, example))) = (self.kind(|_| false), self.values.first()) else {
            return Field::new(FieldType::Text);
        };
        if matches!(kind, FieldType::Int | FieldType::Float)
            && let Some(unit) = self.epoch_unit(name)
        {
            notes.push(format!("`{name}` looks like an epoch time ({example}); check its `unit`"));
            return Field::new(FieldType::Timestamp).unit(unit);
        }
        if matches!(kind, FieldType::Int | FieldType::Float) && self.has_serial_dates(name) {
            let help = "save it as dates to read it as a timestamp";
            notes.push(format!("`{name}` is a number, but looks like a spreadsheet's date ({example}); {help}"));
        }
        if kind == FieldType::Float
            && let Some((_, long)) = self.values.iter().find(|(_, text)| is_rounded_as_float(text))
        {
            notes.push(format!("`{name}` is a float, which rounds {}; declare it as decimal", quote(long)));
        }
        if kind == FieldType::Text {
            let values = || self.values.iter().map(|(_, text)| text).filter(|text| !is_null_marker(text));
            if values().next().is_some() && values().all(|text| time::is_ambiguous_date(text)) {
                let help = "to read it as a timestamp, change its type and set its `format`";
                notes.push(format!("`{name}` has ambiguous dates such as {}; {help}", quote(example)));
            } else if let Some(example) =
                values().find(|text| text.contains(',') || (self.is_ambiguous && text.contains('.')))
                && values().all(|text| is_number(text, ',') || is_number(text, '.'))
            {
                let help = "to read it as a float, change its type and set `decimal_separator`";
                notes.push(format!("`{name}` has ambiguous numbers such as {}; {help}", quote(example)));
            } else {
                notes.extend(self.reason_for_text(name));
            }
        }
        // A code in the sample makes the field text, so a code beyond the sample must not become a number.
        Field { leading_zeros: matches!(kind, FieldType::Int | FieldType::Float).then_some(false), ..Field::new(kind) }
    }

    /// Explains why a column that looks like numbers or times is text.
    fn reason_for_text(&self, name: &str) -> Option<String> {
        let (texts, typed): (Vec<_>, Vec<_>) = self.values.iter().partition(|(kind, _)| *kind == FieldType::Text);
        // A null marker gets its own note, and a code such as `007` is meant to be text.
        let example = texts.iter().map(|(_, text)| text).find(|text| !is_null_marker(text) && !is_code(text))?;
        let is_decorated = |text: &str| {
            let bare = text.trim_matches(['$', '€', '£', '¥', '%', ' ', '\u{a0}']).replace(['\u{a0}', '\u{202f}'], "");
            bare != text && (is_number(&bare, '.') || is_number(&bare, ','))
        };
        let help = if texts.iter().all(|(_, text)| is_decorated(text)) {
            "remove the sign of a currency or unit in SQL"
        } else if typed.len() > 2 * texts.len() {
            "list that in `null_values` or remove its row, and change the type"
        } else {
            return None;
        };
        Some(format!("`{name}` is text because of {}; {help}", quote(example)))
    }

    /// Returns `true` if the name suggests a date, and every value as days since 1900 is between 1982 and 2064.
    fn has_serial_dates(&self, name: &str) -> bool {
        let is_day = |text: &str| text.parse().is_ok_and(|days: f64| (30_000.0..60_000.0).contains(&days));
        name.split('_').any(|word| ["at", "date", "day", "timestamp"].contains(&word))
            && self.values.iter().all(|(_, text)| is_day(text))
    }

    /// Returns the unit that puts every value between the years 2001 and 2096, if the name suggests a time.
    fn epoch_unit(&self, name: &str) -> Option<TimeUnit> {
        let words = ["time", "timestamp", "ts", "at", "date", "epoch", "created", "updated"];
        name.split('_').find(|word| words.contains(word))?;
        let units =
            [(TimeUnit::Seconds, 1e9), (TimeUnit::Millis, 1e12), (TimeUnit::Micros, 1e15), (TimeUnit::Nanos, 1e18)];
        let fits =
            |low: f64| self.values.iter().all(|it| it.1.parse().is_ok_and(|n: f64| (low..4.0 * low).contains(&n)));
        units.into_iter().find(|(_, low)| fits(*low)).map(|(unit, _)| unit)
    }
}

/// Returns a type that holds the values of both types.
pub(super) fn widen(a: FieldType, b: FieldType) -> FieldType {
    match (a, b) {
        _ if a == b => a,
        (FieldType::Int, FieldType::Float) | (FieldType::Float, FieldType::Int) => FieldType::Float,
        (FieldType::Json, _) | (_, FieldType::Json) => FieldType::Json,
        _ => FieldType::Text,
    }
}

pub(super) fn is_null_marker(text: &str) -> bool {
    NULL_MARKERS.iter().any(|marker| marker.eq_ignore_ascii_case(text))
}

/// Removes words such as `NA` from columns that otherwise have a type, and returns the `null_values` that this needs.
///
/// The option applies to all fields, so it is not used for a word that also occurs in text: `NA` may be Namibia.
pub(super) fn take_null_markers(columns: &mut [Observed], notes: &mut Vec<String>) -> Vec<String> {
    let is_typed =
        |column: &Observed| !matches!(column.kind(is_null_marker), None | Some(FieldType::Text | FieldType::Json));
    let markers = |column: &Observed| -> Vec<String> {
        column.values.iter().map(|(_, text)| text).filter(|text| is_null_marker(text)).cloned().collect()
    };
    let is_text = |column: &&Observed| !is_typed(column) && column.kind(is_null_marker).is_some();
    let in_text: Vec<String> = columns.iter().filter(is_text).flat_map(markers).collect();
    let mut null_values = Vec::new();
    for column in columns.iter_mut().filter(|column| is_typed(column)) {
        // Types other than text read the word `null` as null without an option.
        let needed: Vec<String> = markers(column).into_iter().filter(|it| !it.eq_ignore_ascii_case("null")).collect();
        if let Some(marker) = needed.iter().find(|marker| in_text.contains(marker)) {
            let (path, marker) = (quote(&column.path), quote(marker));
            let help = "if that means null in all fields, list it in `null_values` and change the type";
            notes.push(format!("{path} is text because of {marker}; {help}"));
        } else {
            column.values.retain(|(_, text)| !is_null_marker(text));
            null_values.extend(needed);
        }
    }
    null_values.sort();
    null_values.dedup();
    notes.extend(
        null_values.iter().map(|marker| format!("{} is read as null in all fields; see `null_values`", quote(marker))),
    );
    null_values
}

/// Returns `true` for a number without an exponent that has more digits than a float keeps.
fn is_rounded_as_float(text: &str) -> bool {
    let digits = text.trim_matches(['-', '0', '.', ',']).bytes().filter(u8::is_ascii_digit).count();
    let is_rounded_int = text.parse().is_ok_and(|number: i64| number as f64 as i128 != i128::from(number));
    is_rounded_int || (digits > 17 && !text.contains(['e', 'E']))
}

/// Returns `true` if `text` is a number with this decimal separator.
pub(super) fn is_number(text: &str, decimal: char) -> bool {
    let is_address = text.parse::<std::net::Ipv4Addr>().is_ok();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b".,eE+-".contains(&byte));
    is_plain && !is_address && !is_code(text) && number::float(text, Some(decimal)).is_ok()
}

/// Rewrites a number that has a typographic minus sign, or spaces or apostrophes between its digits, in plain form.
/// Returns other text unchanged.
///
/// Without a fraction, digits that ordinary spaces or apostrophes divide may be a phone number or a code.
pub(super) fn plain_number(text: &str) -> String {
    let has_fraction = text.contains(['.', ',']);
    let is_grouping =
        |c: char| matches!(c, '\u{a0}' | '\u{202f}') || (has_fraction && matches!(c, ' ' | '\'' | '\u{2019}'));
    let plain = text.replace(is_grouping, "").replace('\u{2212}', "-");
    let is_equal = |decimal| {
        let value = number::float(text, Some(decimal));
        value.is_ok() && value == number::float(&plain, Some(decimal))
    };
    if plain != text && (is_equal('.') || is_equal(',')) { plain } else { text.to_owned() }
}

/// Returns the type of a CSV cell or an unquoted JSON scalar.
pub(super) fn classify(text: &str) -> FieldType {
    if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
        FieldType::Bool
    } else if is_code(text) || text.parse::<f64>().is_ok() {
        let is_fraction = text.contains('.') || text.get(1..).is_some_and(|rest| rest.contains(['+', '-']));
        match text.parse::<i64>() {
            _ if is_code(text) => FieldType::Text,
            Ok(_) => FieldType::Int,
            Err(_) if is_fraction && number::float(text, None).is_ok() => FieldType::Float,
            Err(_) => FieldType::Text,
        }
    } else if text.len() <= 64 && text.contains(|c: char| c.is_ascii_digit()) && time::any(text, None).is_ok() {
        FieldType::Timestamp
    } else {
        FieldType::Text
    }
}
