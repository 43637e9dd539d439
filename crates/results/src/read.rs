//! Reads a page of rows.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use squall_proto::v1;
use squall_types::result::{Layout, Position, Scope};
use squall_types::{Column, DataType, Value};
use tokio::sync::Semaphore;

use crate::attempts::Attempts;
use crate::catalog::{Found, View, parse_position};
use crate::error::{Error, Kind, Result, suggest};
use crate::json::{self, Objects};
use crate::shared::Shared;
use crate::table::{Scan, Table, take_row};

const DEFAULT_ROWS: usize = 1_000;
const MAX_ROWS: usize = 10_000;
const PAGE_BYTES: usize = 1 << 20;
/// The parameters of the HTTP route. A filter for a column with one of these names begins with `key.`.
const RESERVED: [&str; 3] = ["limit", "page", "after"];
/// Begins `next_page` if the key has a column named `page`, so that no value of that column passes for a place.
const PAGE_MARK: &str = "next-page-";

pub(crate) async fn read(
    shared: &Shared,
    scope: &Scope,
    request: v1::ReadResultRequest,
    turns: &Semaphore,
) -> Result<v1::ReadResultResponse> {
    let limit = if request.limit == 0 { DEFAULT_ROWS } else { request.limit as usize };
    if limit > MAX_ROWS {
        let cause = format!("a page has at most {MAX_ROWS} rows");
        let next_step = "lower `limit`, and pass each answer's `next_page` as `page`";
        return Err(or_filter(Error::new(Kind::BadRequest, cause, next_step), "limit"));
    }

    let after = parse_position("after", &request.after).map_err(|error| or_filter(error, "after"))?;
    let (view, table) = open(shared, scope, &request, after).await?;
    let columns = json::describe(&table.layout.columns);
    let key = key_of(&table.layout, &request.key)?;
    let mark = if table.layout.names(&table.layout.key).iter().any(|name| name == "page") { PAGE_MARK } else { "" };

    let mut scan = Scan::rows(table, key);
    if !request.page.is_empty() {
        let invalid = || Error::new(Kind::BadRequest, "`page` is invalid", "copy it from `next_page` of an answer");
        scan.place = request.page.strip_prefix(mark).and_then(unhex).ok_or_else(|| or_filter(invalid(), "page"))?;
    }

    let _turn = turns.acquire().await;
    let (_, (rows, next_page)) = scan.aside(move |scan| page(scan, limit)).await?;
    let next_page = if next_page.is_empty() { next_page } else { format!("{mark}{next_page}") };
    Ok(v1::ReadResultResponse { freshness: Some(view.freshness()), columns, rows, next_page })
}

/// Finds the table of a request, and loads the rows that it needs if that is a source.
async fn open(
    shared: &Shared,
    scope: &Scope,
    request: &v1::ReadResultRequest,
    after: Option<Position>,
) -> Result<(Arc<View>, Arc<Table>)> {
    let time = shared.limits.query_time;
    let deadline = tokio::time::Instant::now() + time;
    let mut attempts = Attempts::default();

    loop {
        let view = shared.catalog.view(&request.pipeline, scope, after).await?;
        let source = match view.find(&request.result, scope)? {
            Found::Result(table) => return Ok((view, table)),
            Found::Source(source) => source,
        };

        let key = key_of(&source.outline.layout, &request.key)?;
        let loading = Box::pin(shared.sources.load(&source, key.as_deref()));
        match tokio::time::timeout_at(deadline, loading).await {
            Ok(Ok(table)) => return Ok((view, table)),
            Ok(Err(error)) => attempts.wait_for_next(&shared.catalog, &source, error).await?,
            Err(_) => {
                let cause = format!("the server has not loaded the rows of `{}` within {time:?}", request.result);
                return Err(Error::new(Kind::TimedOut, cause, "try again; the server keeps the part that it has"));
            }
        }
    }
}

/// Adds the way to filter by a column to the advice of an error, if the column has the name of a parameter.
fn or_filter(mut error: Error, name: &str) -> Error {
    if RESERVED.contains(&name) {
        error.next_step = format!("{}; over HTTP, a filter for a column `{name}` is `key.{name}`", error.next_step);
    }
    error
}

/// Returns the rows of a page, and the start of the next page if there is one.
fn page(scan: &mut Scan, limit: usize) -> Result<(Vec<String>, String)> {
    let objects = Objects::new(&scan.layout().columns);
    let mut rows = Vec::new();
    let mut bytes = 0;

    while !scan.is_done && rows.len() < limit && bytes < PAGE_BYTES {
        scan.step(|_, mut encoded| {
            let row = objects.text(&take_row(&mut encoded)?);
            bytes += row.len();
            rows.push(row);
            Ok(rows.len() < limit && bytes < PAGE_BYTES)
        })?;
    }

    let next_page = hex(&scan.place);
    let mut has_more = false;
    while !scan.is_done && !has_more {
        scan.step(|_, _| {
            has_more = true;
            Ok(false)
        })?;
    }
    Ok((rows, if has_more { next_page } else { String::new() }))
}

/// Returns the values of the key, or `None` if there is no filter.
fn key_of(layout: &Layout, filters: &HashMap<String, String>) -> Result<Option<Vec<Value>>> {
    let names = layout.names(&layout.key);
    if let Some(name) = filters.keys().filter(|name| !names.contains(name)).min() {
        let is_column = layout.columns.iter().any(|column| column.name == *name);
        let next_step = match names.is_empty() {
            false if !is_column => suggest(name, names.iter().map(String::as_str), ""),
            false => format!("filter by {}, or use a SQL query", names.join(" and ")),
            true => "the result has no key, so use a SQL query".to_owned(),
        };
        return Err(Error::new(Kind::BadRequest, format!("`{name}` is not a column of the result's key"), next_step));
    }
    if filters.is_empty() {
        return Ok(None);
    }

    let mut key = Vec::new();
    for column in layout.key.iter().map(|position| &layout.columns[*position]) {
        let Some(text) = filters.get(&column.name) else {
            let next_step = format!("filter by {}, or use a SQL query", names.join(" and "));
            let cause = format!("the key needs a value for `{}`", column.name);
            return Err(or_filter(Error::new(Kind::BadRequest, cause, next_step), &column.name));
        };
        key.push(json::parse_key(text, column.data_type).ok_or_else(|| invalid_key(column, text))?);
    }
    Ok(Some(key))
}

fn invalid_key(column: &Column, text: &str) -> Error {
    let Column { name, data_type, .. } = column;
    let next_step = match data_type {
        DataType::Timestamp => "write it as in 2026-01-31T12:00:00Z; in a URL, a plus sign is %2B".to_owned(),
        _ => format!("give a value of the type {data_type}"),
    };
    Error::new(Kind::BadRequest, format!("the value of `{name}` is invalid: {text:?}"), next_step)
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
    }
    text
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|[high, low]| Some((digit(*high)? * 16 + digit(*low)?) as u8)).collect()
}
