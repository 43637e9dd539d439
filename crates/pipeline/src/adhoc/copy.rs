//! Parses `COPY (query) TO 'file' (options)`.

use std::path::PathBuf;

use squall_formats::{EncodeOptions, Format};
use squall_sql::sqlparser::tokenizer::Token;

use super::tokens::{Mistake, Parser, Tokens};

const USAGE: &str =
    "invalid COPY; write COPY (SELECT ...) TO 'FILE' or COPY NAME TO 'FILE', and any options in parentheses";
const FORMATS: &str = "COPY writes uncompressed CSV, TSV or JSON lines to a local file; end its name with .csv, .tsv or \
                       .jsonl, or use a pipeline's sink for other output";

/// Returns the query, the file and its format.
pub(super) fn parse(sql: &str) -> Result<(String, PathBuf, EncodeOptions), Mistake> {
    let tokens = Tokens::new(sql).ok_or_else(|| Mistake { span: None, message: USAGE.to_owned() })?;
    let last = tokens.closing(1).or_else(|| tokens.closing(2)).unwrap_or(1);
    let (true, Token::SingleQuotedString(path)) = (tokens.is(last + 1, &["TO"]), tokens.token(last + 2)) else {
        return Err(tokens.mistake(last + 1, USAGE));
    };
    let source = &sql[tokens.span(1, last)];
    let inner = source.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    let query = inner.map_or_else(|| format!("SELECT * FROM {source}"), str::to_owned);

    let mut options = EncodeOptions::default();
    let mut parser = Parser { tokens: &tokens, at: last + 3 };
    parser.eat_keyword(&["WITH"]);
    if parser.eat(&Token::LParen) {
        parser.items(&Token::RParen, |parser| option(parser, &mut options))?;
    }
    while bare_option(&mut parser, &mut options)? {}
    if !parser.eat(&Token::EOF) {
        return Err(tokens.mistake(parser.at, USAGE));
    }

    let options = options.for_path(path.as_ref());
    let is_plain = !path.contains("://") && ![".gz", ".zst"].iter().any(|end| path.to_lowercase().ends_with(end));
    if !is_plain || !matches!(options.format, Some(Format::Csv | Format::Json)) {
        return Err(tokens.mistake(last + 2, FORMATS));
    }
    Ok((query, path.into(), options))
}

/// Reads an option in PostgreSQL's older syntax, as in `CSV HEADER`. Returns `false` if none is next.
fn bare_option(parser: &mut Parser<'_>, options: &mut EncodeOptions) -> Result<bool, Mistake> {
    if parser.eat_keyword(&["CSV"]) {
        options.format = Some(Format::Csv);
    } else if parser.eat_keyword(&["HEADER"]) {
        options.header = true;
    } else if parser.eat_keyword(&["DELIMITER"]) {
        parser.eat_keyword(&["AS"]);
        options.delimiter = Some(parser.character()?);
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn option(parser: &mut Parser<'_>, options: &mut EncodeOptions) -> Result<(), Mistake> {
    match parser.text()?.to_lowercase().as_str() {
        "format" => {
            let format = serde_json::from_value(parser.text()?.to_lowercase().into());
            options.format = Some(format.map_err(|_| parser.mistake(FORMATS))?);
        }
        "header" if matches!(parser.tokens.token(parser.at), Token::Comma | Token::RParen) => options.header = true,
        "header" => options.header = parser.flag()?,
        "delimiter" | "delim" | "sep" => options.delimiter = Some(parser.character()?),
        name => return Err(parser.mistake(format!("unknown option {name:?}; use FORMAT, HEADER or DELIMITER"))),
    }
    Ok(())
}
