//! Turns the values of parameters into keys and into SQL.

use squall_types::{DataType, Decimal, Value};

use crate::error::{Error, Kind, Result};

/// The value of a parameter such as `$1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    /// The value in PostgreSQL's text format, or `None` for NULL.
    pub text: Option<String>,
    /// Without one, the value takes its type from its context.
    pub data_type: Option<DataType>,
}

/// Returns text as a string literal. In PostgreSQL's dialect, only the quote is special.
pub(super) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(super) fn missing(index: usize) -> Error {
    Error::new(Kind::BadRequest, format!("there is no value for the parameter ${}", index + 1), "pass one")
}

fn invalid(text: &str, expected: &str) -> Error {
    Error::new(Kind::BadRequest, format!("the parameter {text:?} is not {expected}"), "correct the value")
}

impl Parameter {
    /// Returns any value of a type, with which a statement can be checked.
    pub(crate) fn example(data_type: Option<DataType>) -> Self {
        Self { text: None, data_type }
    }

    /// Returns the value as an expression.
    pub(super) fn sql(&self) -> Result<String> {
        let type_name = match self.data_type {
            Some(DataType::Bool) => "boolean",
            Some(DataType::Int) => "bigint",
            Some(DataType::Float) => "double precision",
            Some(DataType::Numeric) => "numeric",
            Some(DataType::Timestamp) => "timestamptz",
            Some(DataType::Date) => "date",
            Some(DataType::Bytes) => "bytea",
            Some(DataType::Json) => "json",
            Some(list) if list.item().is_some() => return self.array(),
            _ => return Ok(self.text.as_deref().map_or_else(|| "NULL".to_owned(), quote)),
        };
        Ok(format!("CAST({} AS {type_name})", self.text.as_deref().map_or_else(|| "NULL".to_owned(), quote)))
    }

    /// Returns the value as the digits of a `LIMIT` or an `OFFSET`.
    pub(super) fn count(&self) -> Result<Option<u64>> {
        let parse = |text: &str| text.trim().parse().map_err(|_| invalid(text, "a number of rows"));
        self.text.as_deref().map(parse).transpose()
    }

    /// Returns a value such as `{a,"b c"}` as an `ARRAY[...]`.
    pub(super) fn array(&self) -> Result<String> {
        let data_type = self.data_type.and_then(DataType::item);
        let items = match &self.text {
            Some(text) => array_items(text).ok_or_else(|| invalid(text, "an array with one dimension"))?,
            None => vec![None],
        };

        let items = items.into_iter().map(|text| Self { text, data_type }.sql());
        Ok(format!("ARRAY[{}]", items.collect::<Result<Vec<_>>>()?.join(", ")))
    }

    /// Returns the only value of a column that equals this one, or `None` if the engine must compare them.
    pub(super) fn key(&self, column: DataType) -> Option<Value> {
        let text = self.text.as_deref()?;
        let is_number = |data_type: DataType| data_type == DataType::Int || data_type.is_decimal();
        if !self.data_type.is_none_or(|own| own == column || is_number(own) && is_number(column)) {
            return None;
        }

        match column {
            DataType::Text => Some(text.into()),
            DataType::Int => text.parse().ok().map(Value::Int),
            DataType::Numeric | DataType::Decimal { .. } => text.parse::<Decimal>().ok().map(Value::from),
            DataType::Bytes => Some(Value::Bytes(crate::read::unhex(text.strip_prefix("\\x")?)?.as_slice().into())),
            DataType::Bool | DataType::Timestamp | DataType::Date => {
                squall_formats::parse_text(text, column).ok().filter(|value| !value.is_null())
            }
            _ => None,
        }
    }
}

fn array_items(text: &str) -> Option<Vec<Option<String>>> {
    let mut letters = text.trim().strip_prefix('{')?.strip_suffix('}')?.chars().peekable();
    let mut items = Vec::new();

    while letters.peek().is_some() {
        let is_quoted = letters.next_if_eq(&'"').is_some();
        let mut item = String::new();
        loop {
            match letters.next() {
                Some('\\') => item.push(letters.next()?),
                Some('"') if is_quoted => break letters.next().is_none_or(|next| next == ',').then_some(())?,
                Some('{' | '"') if !is_quoted => return None,
                Some(',') | None if !is_quoted => break,
                letter => item.push(letter?),
            }
        }

        let item = if is_quoted { item } else { item.trim().to_owned() };
        items.push((is_quoted || !item.eq_ignore_ascii_case("null")).then_some(item));
    }
    Some(items)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use squall_sql::sqlparser::tokenizer::Token;

    use super::*;

    #[test]
    fn an_array_is_read_from_its_text() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(
            array_items(r#"{a, b,"c,\"d",NULL,"NULL"}"#).unwrap(),
            [some("a"), some("b"), some("c,\"d"), None, some("NULL")]
        );
        assert_eq!(array_items("{}").unwrap(), []);
        assert_eq!(["a", "{{1}}", r#"{"a}"#].map(array_items), [None, None, None]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_text_becomes_one_string(text in r#"[a'\\"$;\-/*é\n {}]{0,12}"#) {
            let sql = Parameter { text: Some(text.clone()), data_type: None }.sql().unwrap();
            let tokens = squall_pipeline::stored::tokens(&sql).unwrap();
            prop_assert_eq!(tokens, [(Token::SingleQuotedString(text), 0..sql.len())]);
        }
    }
}
