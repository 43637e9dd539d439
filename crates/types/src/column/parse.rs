//! Parses the text of a type.

use std::str::FromStr;

use super::nested::{NestedType, Shape, TypeError};
use super::{Column, DataType};

/// Parses a type such as `record(id int, tags text[])`, or its SQL form `ROW<id BIGINT, tags ARRAY<STRING>>`.
impl FromStr for DataType {
    type Err = TypeError;

    fn from_str(text: &str) -> Result<Self, TypeError> {
        let mut parser = Parser { rest: text.trim() };
        let data_type = parser.data_type(0)?;

        if parser.rest.is_empty() { Ok(data_type) } else { Err(parser.expected("the end of the type")) }
    }
}

struct Parser<'a> {
    /// The remaining text, without white space at its start.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn expected(&self, wanted: &str) -> TypeError {
        let found = String::from_iter(self.rest.chars().take(20));
        let place = if found.is_empty() { "the end".to_owned() } else { format!("{found:?}") };

        TypeError(format!("expected {wanted} at {place}; write it like record(id int, tags text[]) or map(int)"))
    }

    fn accept(&mut self, symbol: char) -> bool {
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest.trim_start()).is_some()
    }

    fn expect(&mut self, symbol: char) -> Result<(), TypeError> {
        if self.accept(symbol) { Ok(()) } else { Err(self.expected(&format!("`{symbol}`"))) }
    }

    fn word(&mut self, wanted: &str) -> Result<&'a str, TypeError> {
        let ends_word = |it: char| it.is_whitespace() || (it.is_ascii() && !it.is_alphanumeric() && it != '_');
        let (word, rest) = self.rest.split_at(self.rest.find(ends_word).unwrap_or(self.rest.len()));
        self.rest = rest.trim_start();

        if word.is_empty() { Err(self.expected(wanted)) } else { Ok(word) }
    }

    /// Skips words that do not change the type.
    fn skip(&mut self, words: &str) {
        if self.rest.get(..words.len()).is_some_and(|start| start.eq_ignore_ascii_case(words)) {
            self.rest = self.rest[words.len()..].trim_start();
        }
    }

    fn name(&mut self) -> Result<String, TypeError> {
        let mut parts = Vec::new();
        while let Some(quoted) = self.rest.strip_prefix('"') {
            let (part, rest) = quoted.split_once('"').ok_or_else(|| self.expected("a closing quote"))?;
            parts.push(part);
            self.rest = rest;
        }
        self.rest = self.rest.trim_start();

        if parts.is_empty() { self.word("a member's name").map(str::to_owned) } else { Ok(parts.join("\"")) }
    }

    /// Reads items between parentheses or angle brackets.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, TypeError>) -> Result<Vec<T>, TypeError> {
        let close = if self.accept('<') { '>' } else { self.expect('(').map(|()| ')')? };

        let mut items = vec![item(self)?];
        while self.accept(',') {
            items.push(item(self)?);
        }
        self.expect(close).map(|()| items)
    }

    fn data_type(&mut self, depth: usize) -> Result<DataType, TypeError> {
        if depth > NestedType::MAX_DEPTH {
            return Err(TypeError::too_deep());
        }

        let name = self.word("a type")?.to_ascii_lowercase();
        let mut data_type = match name.as_str() {
            "record" | "row" | "struct" => {
                let members = self.list(|this| Ok(Column::new(this.name()?, this.data_type(depth + 1)?)))?;
                DataType::nested(Shape::Record(members))?
            }
            name @ ("list" | "array" | "map") => match (name, &self.list(|this| this.data_type(depth + 1))?[..]) {
                ("list", [item]) => DataType::nested(Shape::List(*item))?,
                ("array", [item]) => DataType::any_list_of(*item)?,
                ("map", [value] | [_, value]) => DataType::nested(Shape::Map(*value))?,
                _ => return Err(TypeError(format!("{name} has too many types; write it like {name}(int)"))),
            },
            name => self.scalar(name)?,
        };

        while self.accept('[') {
            self.expect(']')?;
            data_type = DataType::any_list_of(data_type)?;
        }
        Ok(data_type)
    }

    fn scalar(&mut self, name: &str) -> Result<DataType, TypeError> {
        self.skip("precision");
        let sizes = if self.rest.starts_with('(') { self.list(|this| this.word("a number"))? } else { Vec::new() };
        self.skip("with time zone");

        Ok(match name {
            "bool" | "boolean" => DataType::Bool,
            "int" | "integer" | "bigint" | "smallint" | "tinyint" => DataType::Int,
            "float" | "double" | "real" => DataType::Float,
            "text" | "string" | "varchar" => DataType::Text,
            "bytes" | "bytea" => DataType::Bytes,
            "timestamp" | "timestamptz" | "timestamp_ltz" => DataType::Timestamp,
            "date" => DataType::Date,
            "json" | "jsonb" => DataType::Json,
            "decimal" | "numeric" => decimal(&sizes)
                .ok_or_else(|| TypeError("invalid decimal type; use 1 to 38 digits, and no more places".to_owned()))?,
            _ => {
                let known = "bool, int, float, decimal, text, bytes, date, timestamp, json, record(...) or map(...)";
                return Err(TypeError(format!("unknown type `{name}`; use {known}")));
            }
        })
    }
}

fn decimal(sizes: &[&str]) -> Option<DataType> {
    match sizes {
        [] => Some(DataType::Numeric),
        [precision] => DataType::decimal(precision.parse().ok()?, 0),
        [precision, scale] => DataType::decimal(precision.parse().ok()?, scale.parse().ok()?),
        _ => None,
    }
}
