//! Checks and quotes the names of tables and columns.

/// PostgreSQL silently truncates longer names.
const MAX_NAME_BYTES: usize = 63;

/// Quotes a name, so that it keeps its case and is never read as SQL.
pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes names and joins them with commas.
pub(super) fn quote_all<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| quote(name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Quotes `TABLE` or `SCHEMA.TABLE`.
pub(super) fn quote_table(table: &str) -> String {
    table.splitn(2, '.').map(quote).collect::<Vec<_>>().join(".")
}

/// Checks that PostgreSQL can represent a name.
pub(super) fn check(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
        return Err(format!("{name:?} is not a PostgreSQL name; use 1 to {MAX_NAME_BYTES} bytes without NUL"));
    }
    Ok(())
}

/// Checks both parts of `TABLE` or `SCHEMA.TABLE`.
pub(super) fn check_table(table: &str) -> Result<(), String> {
    table.splitn(2, '.').try_for_each(check)
}
