//! The public definition of a view.

use serde::Serialize;

/// The way in which a view shows its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Line,
    Bar,
    #[default]
    Table,
    Number,
}

/// A live chart, table or number that the dashboard shows for a stream.
///
/// A view keeps a bounded number of rows in memory, and saves them in checkpoints. Without checkpoints, it starts empty
/// when its task restarts or moves.
#[derive(Clone, Debug, Serialize)]
#[must_use]
pub struct View {
    pub(super) kind: Kind,
    pub(super) title: Option<String>,
    pub(super) x: Option<String>,
    pub(super) y: Vec<String>,
    pub(super) series: Option<String>,
    pub(super) columns: Vec<String>,
    pub(super) key: Vec<String>,
    pub(super) window: Option<String>,
    pub(super) limit: u32,
    /// Whether rows beyond the limit are downsampled instead of dropped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) downsample: bool,
}

fn owned<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> Vec<String> {
    names.into_iter().map(|name| name.as_ref().to_owned()).collect()
}

impl View {
    /// The highest [`limit`](Self::limit).
    pub const MAX_ROWS: u32 = 2_000;
    /// The most fields that a view can use.
    pub const MAX_FIELDS: usize = 32;

    fn new(kind: Kind, x: Option<&str>, y: Vec<String>, limit: u32) -> Self {
        let (x, columns, key) = (x.map(str::to_owned), Vec::new(), Vec::new());
        Self {
            kind,
            title: None,
            x,
            y,
            series: None,
            columns,
            key,
            window: None,
            limit,
            downsample: kind == Kind::Line,
        }
    }

    /// Creates a line chart with one line per field in `y`. It shows the whole range of `x`, downsampled to
    /// [`MAX_ROWS`](Self::MAX_ROWS). A row replaces an earlier one with the same `x` and [`series`](Self::series).
    pub fn line<S: AsRef<str>>(x: &str, y: impl IntoIterator<Item = S>) -> Self {
        Self::new(Kind::Line, Some(x), owned(y), Self::MAX_ROWS)
    }

    /// Creates a bar chart. It shows the 20 rows with the highest `value`, and a row replaces an earlier one with the
    /// same `label`.
    pub fn bar(label: &str, value: &str) -> Self {
        Self::new(Kind::Bar, Some(label), owned([value]), 20)
    }

    /// Creates a table of the latest 100 rows.
    pub fn table() -> Self {
        Self::new(Kind::Table, None, Vec::new(), 100)
    }

    /// Creates a view of the field `value` in the latest row.
    pub fn number(value: &str) -> Self {
        Self::new(Kind::Number, None, owned([value]), 1)
    }

    /// Returns `true` if a row replaces an earlier one, which is so for all views except a table without a key.
    pub fn replaces_rows(&self) -> bool {
        self.kind != Kind::Table || !self.key.is_empty()
    }

    /// Sets the heading. Defaults to the view's name.
    pub fn title(self, title: &str) -> Self {
        Self { title: Some(title.to_owned()), ..self }
    }

    /// For a line chart: draws one line per distinct value of this field.
    pub fn series(self, field: &str) -> Self {
        Self { series: Some(field.to_owned()), ..self }
    }

    /// For a table: selects the fields to show. Defaults to the first [`MAX_FIELDS`](Self::MAX_FIELDS).
    pub fn columns<S: AsRef<str>>(self, fields: impl IntoIterator<Item = S>) -> Self {
        Self { columns: owned(fields), ..self }
    }

    /// For a table: makes a row replace an earlier one with the same values in these fields.
    pub fn key<S: AsRef<str>>(self, fields: impl IntoIterator<Item = S>) -> Self {
        Self { key: owned(fields), ..self }
    }

    /// Shows only the rows with the highest value of this field, such as the latest window's.
    pub fn window(self, field: &str) -> Self {
        Self { window: Some(field.to_owned()), ..self }
    }

    /// Sets the number of rows to show, from 1 to [`MAX_ROWS`](Self::MAX_ROWS). A number always shows one. A
    /// line chart then shows the rows with the highest `x`, instead of the whole range.
    pub fn limit(self, rows: u32) -> Self {
        Self { limit: rows, downsample: false, ..self }
    }
}
