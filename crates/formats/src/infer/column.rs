//! Chooses the type of a field from the classes of its values.

use squall::{Column, DataType};
use squall_types::Shape;

use super::class::{Class, Context, Magnitude, Number, Precision};
use super::lookalike::{self, Lookalike};
use super::notes::{self, Kind, Note};
use super::observed::Observed;
use super::structure::Structure;
use crate::convert::time;
use crate::error::quote;
use crate::{Field, FieldType, TimeUnit};

/// In a column whose name has one of these words, `3.1` and `3.10` differ.
pub(super) const VERSION_WORDS: [&str; 4] = ["version", "ver", "release", "section"];

/// The decimal separator of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Separator {
    /// The user has set it.
    Given(char),
    Comma,
    Point,
    /// A number such as `1.250` needs proof from its own column.
    Doubtful,
}

impl Separator {
    pub fn guess(columns: &[Observed], notes: &mut Vec<String>) -> Self {
        let proof = |own: fn(Number) -> bool, other: fn(Number) -> bool| {
            let fits = |column: &&Observed| column.has_only(|class| matches!(class, Class::Number(it) if own(it)));
            columns.iter().filter(fits).find_map(|column| column.number(|it| !other(it)))
        };
        let comma = proof(|it| it.comma.is_some(), |it| it.point.is_some());
        let point = proof(|it| it.point.is_some(), |it| it.comma.is_some());
        // Between other delimiters, `1,5` may be a list.
        let has_semicolons = columns.iter().any(|it| it.number(|it| it.context == Context::SemicolonCell).is_some());

        match (comma.map(quote), has_semicolons && point.is_none()) {
            (Some(example), true) => {
                let help = "see `decimal_separator`";
                notes.push(format!("numbers such as {example} have a decimal comma, so `1.250` is 1250; {help}"));
                Self::Comma
            }
            (None, false) => Self::Point,
            _ => Self::Doubtful,
        }
    }

    fn read(self, number: Number) -> Option<Precision> {
        if matches!(self, Self::Comma | Self::Given(',')) { number.comma } else { number.point }
    }
}

/// The decision about one column.
pub(super) struct Choice<'a> {
    pub column: &'a Observed,
    pub name: &'a str,
    pub separator: Separator,
    pub date_format: Option<&'a str>,
    pub notes: &'a mut Vec<Note>,
}

impl Choice<'_> {
    /// Returns the field. `given` is the type that the user has set.
    pub fn field(mut self, given: Option<FieldType>) -> Field {
        let mut field = match given {
            Some(kind @ (FieldType::Date | FieldType::Timestamp)) => {
                let format = self.time().and_then(|it| it.format);
                Field { format, unit: self.epoch_unit(), ..Field::new(kind) }
            }
            Some(kind) => Field::new(kind),
            None => self.guess(),
        };
        if matches!(field.kind, FieldType::Text | FieldType::Json | FieldType::Nested(_)) {
            return field;
        }

        // Types other than text read the word `null` as null without an option.
        for (class, text) in &self.column.examples {
            if *class == Class::NullMarker && !text.eq_ignore_ascii_case("null") {
                self.notes.push(Note::new(Kind::Guess, format!("{} is read as null in `{}`", quote(text), self.name)));
                field.null_values.push(text.clone());
            }
        }
        field.null_values.sort();
        field
    }

    fn guess(&mut self) -> Field {
        let column = self.column;
        if column.classes().any(|class| class == Class::Nested) {
            self.notes.extend(notes::about_members(self.name, &column.structure));
            return nested_field(&column.structure);
        }
        if column.has_only(|class| class == Class::Bool) {
            return FieldType::Bool.into();
        }
        if let Some(field) = self.time() {
            return field;
        }

        let is_numeric = column.has_only(|class| matches!(class, Class::Number(_) | Class::NonFinite));
        if is_numeric && let Some(example) = column.number(|_| true) {
            return if self.rules_out_numbers(example) { FieldType::Text.into() } else { self.number(example) };
        }
        self.explain_text();
        FieldType::Text.into()
    }

    fn note(&mut self, kind: Kind, finding: &str, example: &str, help: &str) {
        self.notes.push(Note::new(kind, format!("`{}` {finding} {}; {help}", self.name, quote(example))));
    }

    fn is_named(&self, words: &[&str]) -> bool {
        self.name.split('_').any(|word| words.contains(&word))
    }

    fn time(&self) -> Option<Field> {
        let column = self.column;
        let first = column.find(|class| class != Class::NullMarker)?;
        let with_format = |format: &str| {
            let has_clock = ["%H", "%I", "%T", "%R", "%k", "%l", "%s"].iter().any(|it| format.contains(it));
            Field::new(if has_clock { FieldType::Timestamp } else { FieldType::Date }).format(format)
        };
        if let Some(format) = self.date_format.filter(|format| time::with_format(first, format, None).is_ok()) {
            return Some(with_format(format));
        }
        if column.has_only(|class| class == Class::Date) {
            return Some(FieldType::Date.into());
        }
        if column.has_only(|class| matches!(class, Class::Date | Class::Timestamp)) {
            return Some(FieldType::Timestamp.into());
        }

        let Class::LocalDate(model) = column.classes().next()? else { return None };
        let fits = |starts_with_day| {
            column.has_only(|class| {
                matches!(class, Class::LocalDate(date) if date.format(true) == model.format(true)
                    && if starts_with_day { date.can_start_with_day } else { date.can_start_with_month })
            })
        };
        (fits(true) != fits(false)).then(|| with_format(&model.format(fits(true))))
    }

    fn with_precision(&self, wanted: &[Precision]) -> Option<String> {
        self.column.number(|it| self.separator.read(it).is_some_and(|it| wanted.contains(&it))).map(str::to_owned)
    }

    fn has_fractions(&self) -> bool {
        self.with_precision(&[Precision::Decimal, Precision::LongDecimal, Precision::Float]).is_some()
    }

    /// Returns `true`, and notes the reason, if values that look like numbers must stay text.
    fn rules_out_numbers(&mut self, example: &str) -> bool {
        let column = self.column;
        let help = "to read it as a number, set its type";
        if column.number(|it| it.context != Context::JsonString).is_none() {
            self.note(Kind::of_digits(self.name), "is text because its numbers are strings, such as", example, help);
            return true;
        }

        let is_point_proved = column.number(|it| it.comma.is_none()).is_some();
        let is_ambiguous = |it: Number| match self.separator {
            _ if self.separator.read(it).is_none() => true,
            Separator::Given(_) => false,
            // A file with another delimiter may come from another locale.
            Separator::Comma => (it.has_point || it.has_comma) && it.context != Context::SemicolonCell,
            Separator::Point => !is_point_proved && it.has_comma,
            Separator::Doubtful => !is_point_proved && (it.has_comma || it.has_point),
        };
        let is_mixed = column.number(|it| it.context == Context::Cell).is_some();
        let is_foreign = |it: Number| {
            let has_two_readings = it.point.is_some() && it.comma.is_some() && (it.has_point || it.has_comma);
            let is_guessed = matches!(self.separator, Separator::Point | Separator::Doubtful);
            is_mixed && is_guessed && has_two_readings && it.context == Context::SemicolonCell
        };
        if let Some(example) = column.number(|it| is_ambiguous(it) || is_foreign(it)) {
            let help = "it is text unless you set its type and `decimal_separator`, which must suit all files";
            self.note(Kind::Text, "has ambiguous numbers such as", example, help);
            return true;
        }

        // Among unsigned whole numbers, `+49` is a dialling code.
        let is_signed = column.number(|it| it.sign == Some(b'-')).is_some();
        let plus = column.number(|it| !is_signed && it.sign == Some(b'+')).map(str::to_owned);
        let code = self.with_precision(&[Precision::BareExponent, Precision::HugeInt]).or(plus);
        let version = self.version().filter(|_| self.is_named(&VERSION_WORDS));
        let Some(example) = code.filter(|_| !self.has_fractions()).or(version) else { return false };
        self.note(Kind::Text, "is text because of", &example, help);
        true
    }

    /// Returns a value such as `3.10` if others have one place, so that its zero may not be padding.
    fn version(&self) -> Option<String> {
        self.column.number(|it| it.has_point && it.places == 1)?;
        let is_measured = self.column.number(|it| it.sign.is_some() || it.places > 2).is_some();
        self.column.number(|it| !is_measured && it.places == 2 && it.has_trailing_zero).map(str::to_owned)
    }

    fn number(&mut self, example: &str) -> Field {
        let column = self.column;
        let is_time = self.is_named(&["time", "timestamp", "ts", "at", "date", "epoch", "created", "updated"]);
        if let Some(unit) = self.epoch_unit().filter(|_| is_time) {
            self.note(Kind::Guess, "looks like an epoch time, such as", example, "check its `unit`");
            return Field::new(FieldType::Timestamp).unit(unit);
        }
        if self.is_named(&["at", "date", "day", "timestamp"]) && self.has_magnitude(Magnitude::SerialDate) {
            self.note(
                Kind::Guess,
                "is a number, but looks like a spreadsheet's date, such as",
                example,
                "save it as dates",
            );
        }
        if let Some(version) = self.version() {
            self.note(
                Kind::Guess,
                "is a number, which drops the last zero of",
                &version,
                "if that matters, set its type to text",
            );
        }
        self.note_commas();

        let is_float = self.with_precision(&[Precision::Float, Precision::BareExponent]).is_some()
            || column.classes().any(|class| class == Class::NonFinite);
        let long = self.with_precision(&[Precision::LongInt, Precision::HugeInt, Precision::LongDecimal]);
        if let Some(long) = long.filter(|_| is_float) {
            self.note(Kind::Guess, "is a float, which rounds", &long, "declare it as decimal");
        }
        let kind = match is_float {
            true => FieldType::Float,
            false if self.has_fractions() => FieldType::Numeric,
            false => FieldType::Int,
        };

        // A code makes a field text, so a code in later input must not become a number.
        let has_plus = column.number(|it| it.sign == Some(b'+')).is_some();
        Field { leading_zeros: (!has_plus).then_some(false), ..Field::new(kind) }
    }

    /// Notes that commas are dropped, unless a value such as `1,234.50` shows that they separate thousands. Another
    /// value can rule out a decimal comma, but `101,102` may still be a list.
    fn note_commas(&mut self) {
        let column = self.column;
        let is_guessed = matches!(self.separator, Separator::Point | Separator::Doubtful);
        let is_proved = column.number(|it| it.has_comma && it.has_point).is_some();

        if is_guessed
            && !is_proved
            && let Some(example) = column.number(|it| it.has_comma)
        {
            let finding = format!("{} is read as {} in `{}`", quote(example), example.replace(',', ""), self.name);
            let help = "if the commas do not separate thousands, set its type to text";
            self.notes.push(Note::new(Kind::Guess, format!("{finding}; {help}")));
        }
    }

    fn has_magnitude(&self, magnitude: Magnitude) -> bool {
        self.column.has_only(|class| matches!(class, Class::Number(it) if it.magnitude == magnitude))
    }

    fn epoch_unit(&self) -> Option<TimeUnit> {
        let units = [TimeUnit::Seconds, TimeUnit::Millis, TimeUnit::Micros, TimeUnit::Nanos];
        units.into_iter().find(|unit| self.has_magnitude(Magnitude::Epoch(*unit)))
    }

    /// Notes the reason why a column that looks like numbers or times is text.
    fn explain_text(&mut self) {
        let column = self.column;
        if column.words * 2 > column.values || self.explain_lookalike() {
            return;
        }

        let digits = Kind::of_digits(self.name);
        if let Some(word) = column.find(|class| matches!(class, Class::Word | Class::Lookalike(_) | Class::PaddedClock))
        {
            let is_first = column.examples.first().is_some_and(|(_, text)| text == word);
            let is_cell = column.number(|it| matches!(it.context, Context::Cell | Context::SemicolonCell)).is_some();
            let help = if is_first && is_cell {
                "to read it as null, list it in `null_values` and set the type; to skip rows of units, set \
                 `skip_rows_after_header`"
            } else {
                "to read it as null, list it in `null_values` and set the type"
            };
            self.note(Kind::Text, "is text because of", word, help);
        } else if let Some(date) = column.find(|class| matches!(class, Class::LocalDate(_))) {
            let help = "it is text unless you set its type and `format`, or `date_format` in a query";
            self.note(Kind::Text, "has ambiguous dates such as", date, help);
        } else if let Some(price) = column.find(|class| class == Class::Decorated) {
            self.note(digits, "is text because of", price, "remove its symbols, spaces or unit in SQL, and cast it");
        } else if column.number(|_| true).is_some()
            && let Some(other) = column.find(|class| !matches!(class, Class::Number(_) | Class::NullMarker))
        {
            self.note(digits, "is text because of", other, "to read it as a number, set its type");
        }
    }

    /// Notes the dates, times or versions that no type reads. Returns `false` if the column has none, or if they are
    /// stray values among those of a type.
    fn explain_lookalike(&mut self) -> bool {
        let column = self.column;
        let has_numbers = column.number(|_| true).is_some();
        let has_other_type = column.classes().any(|class| class.is_typed() || matches!(class, Class::LocalDate(_)));

        let found = column.examples.iter().find_map(|(class, text)| match class {
            Class::Lookalike(lookalike) => Some((*lookalike, text)),
            _ => None,
        });
        let Some((lookalike, example)) = found else {
            return !has_other_type && column.classes().any(|class| class == Class::PaddedClock);
        };

        // These also occur among numbers without being errors.
        let is_version = lookalike == Lookalike::Version && self.is_named(&VERSION_WORDS);
        let is_expected = is_version || lookalike == Lookalike::OtherDigits;

        let help = match lookalike::date_format(example) {
            Some(format) if !has_numbers => format!(
                "make it a date or a timestamp with the `format` {format:?}, or with that `date_format` in a query"
            ),
            _ if has_other_type && !is_expected => return false,
            _ => lookalike.conversion().to_owned(),
        };
        let finding = format!("is text, but has {} such as", lookalike.noun());
        self.note(Kind::of_lookalike(lookalike), &finding, example, &format!("to compare or sort it, {help}"));
        true
    }
}

/// Returns a type that holds the values of both types.
pub(super) fn widen(a: FieldType, b: FieldType) -> FieldType {
    let is_exact = |kind| matches!(kind, FieldType::Int | FieldType::Numeric | FieldType::Decimal { .. });
    match (a, b) {
        _ if a == b => a,
        _ if is_exact(a) && is_exact(b) => FieldType::Numeric,
        (other, FieldType::Float) | (FieldType::Float, other) if is_exact(other) => FieldType::Float,
        (FieldType::Date, FieldType::Timestamp) | (FieldType::Timestamp, FieldType::Date) => FieldType::Timestamp,
        (FieldType::Nested(_), _) | (_, FieldType::Nested(_)) => {
            widen_nested(a.into(), b.into()).map_or(FieldType::Json, FieldType::of)
        }
        (FieldType::Json, _) | (_, FieldType::Json) => FieldType::Json,
        (FieldType::TextList | FieldType::List(_), _) | (_, FieldType::TextList | FieldType::List(_)) => {
            FieldType::Json
        }
        _ => FieldType::Text,
    }
}

fn widen_member(a: DataType, b: DataType) -> DataType {
    widen(FieldType::of(a), FieldType::of(b)).into()
}

fn widen_nested(a: DataType, b: DataType) -> Option<DataType> {
    let shape = match (a.shape()?.clone(), b.shape()?) {
        (Shape::List(a), Shape::List(b)) => Shape::List(widen_member(a, *b)),
        (Shape::Map(a), Shape::Map(b)) => Shape::Map(widen_member(a, *b)),
        (Shape::Record(mut members), Shape::Record(others)) => {
            merge_members(&mut members, others);
            Shape::Record(members)
        }
        _ => return None,
    };

    DataType::nested(shape).ok()
}

/// Adds the members of another version of a record, and widens the types in which the two differ.
pub(super) fn merge_members(members: &mut Vec<Column>, others: &[Column]) {
    for other in others {
        match members.iter_mut().find(|member| member.name == other.name) {
            Some(member) => member.data_type = widen_member(member.data_type, other.data_type),
            None => members.push(other.clone()),
        }
    }
}

/// Returns a field for JSON arrays or objects. It is verbatim, so that later input cannot lose a key.
pub(super) fn nested_field(structure: &Structure) -> Field {
    match structure.data_type() {
        DataType::Nested(nested) => Field { verbatim: true, ..Field::new(FieldType::Nested(nested)) },
        _ => FieldType::Json.into(),
    }
}
