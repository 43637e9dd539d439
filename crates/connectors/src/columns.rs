//! Looks up the input columns that a sink's options name.

use squall::{Column, DataType, Rows, SinkError};

use crate::connector::OptionError;

/// The last column of an input that deletes rows.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis", feature = "kafka"))]
pub(crate) const DELETED: &str = "squall.deleted";

/// Returns the columns to write, and the position of [`DELETED`] if the input has it.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis", feature = "kafka"))]
pub(crate) fn split_deleted(input: &[Column]) -> (&[Column], Option<usize>) {
    match input {
        [written @ .., last] if last.name == DELETED => (written, Some(written.len())),
        _ => (input, None),
    }
}

/// Returns the index of the column that `option` names. It must have one of `types`, unless that list is empty.
///
/// A date counts as a timestamp, and a decimal as a float.
pub(crate) fn find_column(
    option: &str,
    name: &str,
    input: &[Column],
    types: &[DataType],
) -> Result<usize, OptionError> {
    let names = || input.iter().map(|column| column.name.as_str());
    let Some(index) = names().position(|candidate| candidate == name) else {
        let hint = match squall_types::nearest(name, names()) {
            Some(nearest) => format!("did you mean `{nearest}`?"),
            None => format!("it has {}", names().collect::<Vec<_>>().join(", ")),
        };
        return Err(OptionError::new(option, format!("the input has no column `{name}`; {hint}")));
    };
    let found = input[index].data_type;
    if !types.is_empty() && !types.contains(&found.base()) {
        let expected = types.iter().map(|data_type| data_type.name()).collect::<Vec<_>>().join(" or ");
        return Err(OptionError::new(
            option,
            format!("the column `{name}` must have the type {expected}, not {found}"),
        ));
    }
    Ok(index)
}

/// Checks that `key` lists columns of the input, and none twice.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn check_key(key: &[String], input: &[Column]) -> Vec<OptionError> {
    let mut errors = Vec::new();
    for (index, name) in key.iter().enumerate() {
        errors.extend(find_column("key", name, input, &[]).err());
        if key[..index].contains(name) {
            errors.push(OptionError::new("key", format!("the key lists `{name}` twice")));
        }
    }
    errors
}

/// Checks that a stream has the columns that were declared for the sink, since values are written by position.
pub(crate) fn check_fields(rows: &Rows<'_>, input: &[Column]) -> Result<(), SinkError> {
    let fields = || rows.schema().fields().iter();
    let declared = || input.iter().map(|column| column.name.as_str());
    if fields().eq(declared()) {
        return Ok(());
    }
    Err(SinkError::fatal(format!(
        "the input stream has the fields {:?}, but the sink was added with the columns {:?}; make them match",
        fields().collect::<Vec<_>>(),
        declared().collect::<Vec<_>>()
    )))
}
