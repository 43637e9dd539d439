//! Names the folder of a row after some of its columns, as Hive does.

use squall::{Column, DataType, Value};

use crate::connector::OptionError;

/// The value with which Hive names the folder of null and of empty text.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";
/// The longest name that common file systems accept.
const MAX_NAME_BYTES: usize = 255;
/// The characters that Hive escapes, besides control characters.
const RESERVED: &str = "\"#%'*/:=?\\{[]^";

/// The columns that name the folders, outermost first.
#[derive(Clone, Default)]
pub(super) struct ByColumns {
    columns: Vec<(usize, Column)>,
    /// The escaped value for null and for empty text.
    null: String,
}

impl ByColumns {
    pub fn new(names: &[String], null: Option<&str>, input: &[Column]) -> Result<Self, OptionError> {
        let mut columns: Vec<(usize, Column)> = Vec::new();

        for name in names {
            let types = [DataType::Text, DataType::Int, DataType::Bool, DataType::Date];
            let index = crate::columns::find_column("partition_by", name, input, &types)?;
            if columns.iter().any(|(known, _)| *known == index) {
                return Err(OptionError::new("partition_by", format!("`{name}` is listed twice; remove one")));
            }
            columns.push((index, input[index].clone()));
        }

        if !names.is_empty() && columns.len() == input.len() {
            return Err(OptionError::new("partition_by", "the files would have no column; leave one out of the list"));
        }
        if null.is_some_and(str::is_empty) {
            return Err(OptionError::new("null_partition", "the name is empty; set a name, or remove the option"));
        }
        Ok(Self { columns, null: escape(null.unwrap_or(NULL)) })
    }

    pub fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    /// Returns the items of a row that the files hold.
    pub fn others<'a, T>(&'a self, row: &'a [T]) -> impl Iterator<Item = &'a T> {
        let is_other = |(index, _): &(usize, &T)| self.columns.iter().all(|(own, _)| own != index);
        row.iter().enumerate().filter(is_other).map(|(_, item)| item)
    }

    /// Returns the folders of a row, each with a `/` at the end, or the reason for rejecting it.
    pub fn folder(&self, row: &[Value]) -> Result<String, String> {
        let mut path = String::new();
        let mut text = Vec::new();

        for (index, column) in &self.columns {
            text.clear();
            squall_formats::write_text(&row[*index], column.data_type, &mut text);
            let value = if text.is_empty() { self.null.clone() } else { escape(&String::from_utf8_lossy(&text)) };

            let name = format!("{}={value}/", escape(&column.name));
            if name.len() > MAX_NAME_BYTES {
                return Err(format!("the value of `{}` is too long for the name of a folder", column.name));
            }
            path += &name;
        }
        Ok(path)
    }
}

fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter.is_ascii_control() || RESERVED.contains(letter) {
            escaped += &format!("%{:02X}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_inside_its_own_folder() {
        let input =
            [Column::new("k", DataType::Text), Column::new("n", DataType::Int), Column::new("x", DataType::Int)];
        let by = ByColumns::new(&["n".into(), "k".into()], None, &input).unwrap();
        let folder = |key: Value| by.folder(&[key, Value::Int(7), Value::Int(1)]);

        assert_eq!(folder("../a=b\n".into()).unwrap(), "n=7/k=..%2Fa%3Db%0A/");
        assert_eq!(folder(Value::Null).unwrap(), format!("n=7/k={NULL}/"));
        assert!(folder("x".repeat(300).into()).unwrap_err().contains("too long"));
        assert_eq!(Vec::from_iter(by.others(&input)), [&input[2]]);
    }
}
