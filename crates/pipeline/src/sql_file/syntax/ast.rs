//! The statements of a script.

use std::fmt;
use std::time::Duration;

use squall::DataType;

use crate::keys::Dialect;
use crate::problem::Span;
use crate::sql_file::text::Sql;

/// The setting that names the dialect.
pub(crate) const DIALECT: &str = "squall.dialect";

#[derive(Default)]
pub(crate) struct Script {
    pub settings: Vec<Property>,
    pub tables: Vec<Table>,
    pub views: Vec<View>,
    pub inserts: Vec<Insert>,
    /// The names of the tables from which others take their columns or options.
    pub templates: Vec<Word>,
    /// The places of the values that have no effect. Nothing checks them, so each could be a secret.
    pub unused_values: Vec<Span>,
}

impl Script {
    pub fn table(&self, name: &str) -> Option<&Table> {
        self.tables.iter().find(|table| table.name.is(name))
    }

    pub fn view(&self, name: &str) -> Option<&View> {
        self.views.iter().find(|view| view.name.is(name))
    }

    pub fn is_for_flink(&self) -> bool {
        self.tables.iter().all(|table| table.syntax == Syntax::Flink)
    }

    /// Returns the dialect that the script names.
    pub fn dialect(&self) -> Option<Dialect> {
        Dialect::named(&self.settings.iter().find(|setting| setting.key.text == DIALECT)?.value.text)
    }

    pub fn names(&self) -> impl Iterator<Item = &Word> {
        self.tables.iter().map(|table| &table.name).chain(self.views.iter().map(|view| &view.name))
    }

    pub fn queries(&self) -> impl Iterator<Item = &Sql> {
        self.views.iter().map(|view| &view.query).chain(self.inserts.iter().map(|insert| &insert.query))
    }
}

/// A name or a value without its quotes, and its place.
#[derive(Clone, Debug, Default)]
pub(crate) struct Word {
    pub text: String,
    pub span: Span,
}

impl Word {
    pub fn new(text: impl Into<String>, span: &Span) -> Self {
        Self { text: text.into(), span: span.clone() }
    }

    /// Compares without case.
    pub fn is(&self, text: &str) -> bool {
        squall_types::eq_ignore_case(&self.text, text)
    }
}

/// An option in `WITH`, or a setting.
#[derive(Clone)]
pub(crate) struct Property {
    pub key: Word,
    pub value: Word,
    /// `secret` or `env` if the value is the name of a stored secret or of a variable.
    pub reference: Option<&'static str>,
}

impl Property {
    /// Creates the option that a clause stands for.
    pub fn implied(key: &str, value: Word) -> Self {
        Self { key: Word::new(key, &value.span), value, reference: None }
    }
}

/// The system for which a table was written. It decides the defaults.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Syntax {
    #[default]
    Flink,
    Arroyo,
    RisingWave,
}

/// A table, source or sink.
#[derive(Clone, Default)]
pub(crate) struct Table {
    pub name: Word,
    pub syntax: Syntax,
    /// The dialect that the script names.
    pub dialect: Option<Dialect>,
    /// Empty for a sink that takes the columns of its query.
    pub columns: Vec<Column>,
    pub key: Vec<Word>,
    /// The columns of `PARTITIONED BY`.
    pub partitions: Vec<Word>,
    pub watermark: Option<Watermark>,
    /// The clause `FORMAT a ENCODE b` is stored as the options `FORMAT` and `ENCODE`.
    pub options: Vec<Property>,
}

impl Table {
    pub fn column(&self, name: &str) -> Option<&Column> {
        let exact = self.columns.iter().find(|column| column.name.text == name);
        exact.or_else(|| self.columns.iter().find(|column| column.name.is(name)))
    }

    pub fn option(&self, key: &str) -> Option<&Property> {
        self.options.iter().find(|option| option.key.text == key)
    }

    /// Returns `true` if the table must be read and written as Flink would.
    pub fn is_as_flink(&self) -> bool {
        self.dialect == Some(Dialect::Flink)
    }

    /// Returns `true` if the script asks for the defaults of Arroyo or RisingWave, which both use librdkafka.
    pub fn has_rust_client(&self) -> bool {
        matches!(self.dialect, Some(Dialect::Arroyo | Dialect::RisingWave))
    }

    /// Returns `true` if the table was probably written for Flink, and the script has not chosen between the results.
    pub fn may_expect_flink(&self) -> bool {
        self.dialect.is_none() && self.syntax == Syntax::Flink
    }

    pub fn is_in_key(&self, column: &Column) -> bool {
        self.key.iter().any(|name| name.is(&column.name.text))
    }

    /// Returns the columns that records hold.
    pub fn physical(&self) -> impl Iterator<Item = (&Column, Type)> {
        self.columns.iter().filter_map(|column| match column.kind {
            ColumnKind::Physical(declared) => Some((column, declared)),
            _ => None,
        })
    }
}

#[derive(Clone)]
pub(crate) struct Watermark {
    pub column: Word,
    pub delay: Duration,
}

#[derive(Clone)]
pub(crate) struct Column {
    pub name: Word,
    pub kind: ColumnKind,
    pub is_required: bool,
}

impl Column {
    /// Returns the name of the source's field. Characters that a field cannot have are replaced by their numbers.
    pub fn field(&self) -> String {
        let escape = |letter: char| match letter {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' => letter.to_string(),
            _ => format!("x{:x}-", u32::from(letter)),
        };
        self.name.text.chars().map(escape).collect()
    }
}

#[derive(Clone)]
pub(crate) enum ColumnKind {
    Physical(Type),
    Metadata {
        declared: Type,
        key: Word,
        is_virtual: bool,
    },
    Computed(Sql),
    /// `AS PROCTIME()`, or another function that returns the arrival time.
    Arrival,
}

/// A declared type, with the details that generated and written values depend on.
#[derive(Clone, Copy)]
pub(crate) struct Type {
    pub data_type: DataType,
    /// The bits of a number, the length of a string, or the fractional digits of a timestamp. For a list, those of its items.
    pub size: Option<u32>,
    pub has_zone: bool,
    /// Whether the type is `TIME`, which is held as text.
    pub is_time: bool,
    /// Whether the script has Flink's dialect, in which a cast names other types.
    pub is_as_flink: bool,
}

impl Type {
    /// Returns the name in Flink of a boolean, an int, a float, a timestamp or a list of them.
    pub fn flink_name(self) -> Option<String> {
        let item = self.data_type.item();
        let name = match (item.unwrap_or(self.data_type), self.size) {
            (DataType::Bool, _) => "BOOLEAN".to_owned(),
            (DataType::Int, Some(8)) => "TINYINT".to_owned(),
            (DataType::Int, Some(16)) => "SMALLINT".to_owned(),
            (DataType::Int, Some(32)) => "INT".to_owned(),
            (DataType::Int, _) => "BIGINT".to_owned(),
            (DataType::Float, Some(32)) => "FLOAT".to_owned(),
            (DataType::Float, _) => "DOUBLE".to_owned(),
            (DataType::Timestamp, places) => {
                format!("TIMESTAMP{}({})", if self.has_zone { "_LTZ" } else { "" }, places.unwrap_or(6))
            }
            _ => return None,
        };

        Some(if item.is_some() { format!("ARRAY<{name}>") } else { name })
    }

    /// Returns the name that a cast uses. In Flink's dialect, `int` and `float` would have only 32 bits.
    pub fn cast_name(self) -> String {
        let is_scalar = self.data_type.item().is_none();
        self.flink_name().filter(|_| self.is_as_flink && is_scalar).unwrap_or_else(|| self.to_string())
    }

    /// Returns `true` if Flink's `raw` format writes the type in binary.
    pub fn is_binary_in_raw(self) -> bool {
        matches!(self.data_type, DataType::Bool | DataType::Int | DataType::Float)
    }

    /// Returns `true` if the type or one of its parts is a decimal with a fixed scale.
    pub fn has_scale(self) -> bool {
        self.to_string().contains("decimal(")
    }
}

impl From<DataType> for Type {
    fn from(data_type: DataType) -> Self {
        Self { data_type, size: None, has_zone: false, is_time: false, is_as_flink: false }
    }
}

/// Writes the type as a field names it.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.data_type.item() {
            Some(item) => write!(f, "{item}[]"),
            None => self.data_type.fmt(f),
        }
    }
}

pub(crate) struct View {
    pub name: Word,
    pub query: Sql,
    pub is_materialized: bool,
}

pub(crate) struct Insert {
    pub table: Word,
    /// Empty if the statement lists no columns.
    pub columns: Vec<Word>,
    pub query: Sql,
    /// Whether the statement reads no table, so that its text and its NULLs are literals.
    pub is_constant: bool,
}
