//! Checks and quotes the names of tables and columns.

use std::fmt;

const MAX_NAME_CHARS: usize = 64;

/// A table with its database. It is displayed as SQL.
#[derive(Clone, Debug)]
pub(super) struct TableName {
    pub database: String,
    pub table: String,
}

impl TableName {
    /// Reads `TABLE` or `DATABASE.TABLE`.
    pub(super) fn new(name: &str, default_database: &str) -> Self {
        let (database, table) = name.split_once('.').unwrap_or((default_database, name));
        Self { database: database.to_owned(), table: table.to_owned() }
    }

    /// Returns the name of another table in the same database.
    pub(super) fn beside(&self, table: &str) -> Self {
        Self { database: self.database.clone(), table: table.to_owned() }
    }

    /// Returns `true` if two names can be those of one table. Some servers ignore their case.
    pub(super) fn may_equal(&self, other: &Self) -> bool {
        is_same(&self.database, &other.database) && is_same(&self.table, &other.table)
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", quote(&self.database), quote(&self.table))
    }
}

/// Compares two names without regard to case, as the server does for columns.
pub(super) fn is_same(a: &str, b: &str) -> bool {
    a.chars().flat_map(char::to_lowercase).eq(b.chars().flat_map(char::to_lowercase))
}

/// Quotes a name, so that it is never read as SQL.
pub(super) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Quotes names and joins them with commas.
pub(super) fn quote_all<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| quote(name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Quotes `TABLE` or `DATABASE.TABLE`.
pub(super) fn quote_table(table: &str) -> String {
    table.splitn(2, '.').map(quote).collect::<Vec<_>>().join(".")
}

/// Checks that MySQL can represent a name.
pub(super) fn check(name: &str) -> Result<(), String> {
    let has_valid_length = (1..=MAX_NAME_CHARS).contains(&name.chars().count());
    let has_valid_chars = name.chars().all(|it| ('\u{1}'..='\u{ffff}').contains(&it));
    if has_valid_length && has_valid_chars && !name.ends_with(' ') {
        return Ok(());
    }

    Err(format!(
        "{name:?} is not a MySQL name; use 1 to {MAX_NAME_CHARS} characters from U+0001 to U+FFFF, and no space at the end"
    ))
}

/// Checks both parts of `TABLE` or `DATABASE.TABLE`.
pub(super) fn check_table(table: &str) -> Result<(), String> {
    table.splitn(2, '.').try_for_each(check)
}
