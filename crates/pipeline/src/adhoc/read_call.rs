//! Parses a call such as `read_csv('a.txt', delimiter => ';', types => {'zip': 'text'})`.

use squall::DataType;
use squall_formats::{FieldType, Format, Hints};
use squall_sql::sqlparser::tokenizer::Token;

use super::tokens::{Mistake, Parser, Tokens};
use crate::problem::Span;

const CSV_OPTIONS: [&str; 7] =
    ["header", "columns", "delimiter", "quote", "escape", "skip_rows", "skip_rows_after_header"];
const TEXT_OPTIONS: [&str; 3] = ["encoding", "decimal_separator", "date_format"];
const COMMON_OPTIONS: [&str; 3] = ["types", "null_values", "timezone"];

pub(super) struct Call {
    pub span: Span,
    pub path: String,
    pub hints: Result<Hints, Mistake>,
}

/// Parses the call whose name is at `at`. Returns `None` if it is another function, or is not closed.
pub(super) fn parse(tokens: &Tokens, at: usize) -> Option<Call> {
    let format = match tokens.name(at)?.trim_end_matches("_auto") {
        "read_csv" => Format::Csv,
        "read_json" | "read_ndjson" => Format::Json,
        "read_parquet" => Format::Parquet,
        "read_lines" => Format::Text,
        _ => return None,
    };
    let end = tokens.closing(at + 1)?;
    let span = tokens.span(at, end);

    let path = match tokens.token(at + 2) {
        Token::SingleQuotedString(path) => path.clone(),
        _ if tokens.is(at + 2, &["stdin"]) => "-".to_owned(),
        _ => {
            let mistake = tokens.mistake(at + 2, "expected a path; write one path or pattern in single quotes");
            return Some(Call { span, path: String::new(), hints: Err(mistake) });
        }
    };
    Some(Call { span, path, hints: Parser { tokens, at: at + 3 }.hints(format) })
}

impl Parser<'_> {
    fn texts(&mut self) -> Result<Vec<String>, Mistake> {
        self.eat_keyword(&["ARRAY"]);
        if self.eat(&Token::LBracket) { self.items(&Token::RBracket, Self::text) } else { Ok(vec![self.text()?]) }
    }

    fn count(&mut self) -> Result<u32, Mistake> {
        let count = match self.tokens.token(self.at) {
            Token::Number(digits, _) => digits.parse().ok(),
            _ => None,
        };
        self.at += 1;
        count.ok_or_else(|| self.mistake("expected a number of rows; write it like 2"))
    }

    fn types(&mut self) -> Result<Vec<(String, FieldType)>, Mistake> {
        if !self.eat(&Token::LBrace) {
            return Err(self.tokens.mistake(self.at, "expected names and types; write them like {'zip': 'text'}"));
        }

        self.items(&Token::RBrace, |this| {
            let name = this.text()?;
            this.expect(&Token::Colon)?;
            let data_type = this.text()?.parse::<DataType>().map_err(|error| this.mistake(error.to_string()))?;
            Ok((name, FieldType::of(data_type)))
        })
    }

    fn hints(&mut self, format: Format) -> Result<Hints, Mistake> {
        let mut hints = Hints::default();
        hints.options.format = Some(format);

        if !self.eat(&Token::RParen) {
            self.expect(&Token::Comma)?;
            self.items(&Token::RParen, |this| this.option(format, &mut hints))?;
        }
        if hints.header == Some(true) && !hints.options.columns.is_empty() {
            return Err(
                self.mistake("`columns` is for input without a header; use `types`, and rename columns with AS")
            );
        }
        Ok(hints)
    }

    fn option(&mut self, format: Format, hints: &mut Hints) -> Result<(), Mistake> {
        let written = self.text()?.to_lowercase();
        // These are DuckDB's names.
        let name = match written.as_str() {
            "delim" | "sep" => "delimiter",
            "names" => "columns",
            "skip" => "skip_rows",
            "nullstr" => "null_values",
            "dateformat" => "date_format",
            name => name,
        };
        let known = match format {
            Format::Csv => [&CSV_OPTIONS[..], &TEXT_OPTIONS, &COMMON_OPTIONS].concat(),
            Format::Json => [&["records"][..], &TEXT_OPTIONS, &COMMON_OPTIONS].concat(),
            Format::Text => [&["encoding"][..], &COMMON_OPTIONS].concat(),
            _ => COMMON_OPTIONS.to_vec(),
        };
        if !known.contains(&name) {
            return Err(self.mistake(format!("unknown option {name:?}; use {}", known.join(", "))));
        }
        if !self.eat(&Token::Eq) && !self.eat(&Token::Assignment) {
            self.expect(&Token::RArrow)?;
        }

        let options = &mut hints.options;
        match name {
            "header" => hints.header = Some(self.flag()?),
            "types" => hints.types = self.types()?,
            "date_format" => hints.date_format = Some(self.text()?),
            "columns" if *self.tokens.token(self.at) == Token::LBrace => {
                return Err(self.mistake("`columns` is a list of names; set their types in `types`"));
            }
            "columns" => options.columns = self.texts()?,
            "delimiter" => options.delimiter = Some(self.character()?),
            "quote" => options.quote = Some(self.text()?),
            "escape" => options.escape = Some(self.character()?),
            "encoding" => options.encoding = Some(self.text()?),
            "decimal_separator" => options.decimal_separator = Some(self.character()?),
            "skip_rows" => options.skip_rows = Some(self.count()?),
            "skip_rows_after_header" => options.skip_rows_after_header = Some(self.count()?),
            "records" => options.records = Some(self.text()?),
            "null_values" => options.null_values = self.texts()?,
            _ => options.timezone = Some(self.text()?),
        }
        Ok(())
    }
}
