//! Fits the result of a query to the columns of the table that it is inserted into.

use squall::DataType;
use squall_sql::StreamSchema;

use super::connectors::shape::{KEY_COLUMN, Output, Updates, Writing};
use super::options::Options;
use super::syntax::ast::{Insert, Type, Word};
use super::text::{Sql, identifier, literal};
use crate::keys::IMPLICIT_ARRIVAL;

/// The column that holds Flink's `print-identifier`.
const LABEL_COLUMN: &str = "print-identifier";

/// A query around a result, whose columns it names by position.
pub(super) struct Conversion {
    select: String,
    width: usize,
    /// Whether it only computes columns, and has no `DISTINCT ON`.
    pub is_projection: bool,
}

impl Conversion {
    pub fn around(&self, query: &Sql) -> Sql {
        let names = Vec::from_iter((0..self.width).map(position_name));
        let mut sql = Sql::new(format!("SELECT {} FROM (\n", self.select), &query.span);
        sql.append(query).push(&format!("\n) AS {}({})", squall_sql::physical::INSERT_ALIAS, names.join(", ")));
        sql
    }
}

/// Returns a name that is unlikely to be one of the table's, which `DISTINCT ON` would prefer.
fn position_name(index: usize) -> String {
    format!("\"q-{}\"", index + 1)
}

/// Returns the positions of the columns that the user has selected.
pub(super) fn selected(result: &StreamSchema) -> Vec<usize> {
    (0..result.columns.len()).filter(|index| result.columns[*index].name != IMPLICIT_ARRIVAL).collect()
}

/// Returns the conversion of a result, or `None` if it needs none or a problem was reported.
pub(super) fn convert(
    insert: &Insert,
    result: &StreamSchema,
    writing: &Writing,
    options: &mut Options<'_>,
) -> Option<Conversion> {
    let positions = positions(insert, result, writing, options)?;

    let mut items = Vec::from_iter(writing.label.iter().map(|label| (LABEL_COLUMN, literal(label))));
    for (output, position) in writing.columns.iter().zip(&positions) {
        let Output { name, declared, .. } = output;
        let Some(index) = *position else {
            items.push((name, format!("CAST(NULL AS {declared})")));
            continue;
        };

        let from = result.columns[index].data_type;
        let Some(value) = cast(position_name(index), from, declared.data_type) else {
            let message =
                format!("column {} of the query has type {from}, but `{name}` has type {declared}", index + 1);
            let help = "columns are matched by position; reorder them, or add a CAST";
            options.refuse(&insert.table.span, message, help);
            return None;
        };
        items.push((name, format_time(value, output)));
    }

    let mut key = Vec::from_iter(writing.key.iter().filter_map(|name| items.iter().find(|it| it.0 == name).cloned()));
    if let Some(prefix) = &writing.json_key {
        key = vec![(KEY_COLUMN, json_object(&key, prefix))];
        items.extend(key.clone());
    }

    // A sink upserts only by a key that the planner can prove, and an expression hides a key from it.
    let mut select = String::new();
    let is_unchanged = |index: &usize| key.iter().any(|(_, value)| *value == position_name(*index));
    let is_unique = result.unique_keys().any(|own| own.iter().all(is_unchanged));
    if writing.updates == Updates::Upserted && result.is_updating() && !is_unique {
        select = format!("DISTINCT ON ({}) ", Vec::from_iter(key.iter().map(|(_, value)| value.as_str())).join(", "));

        if !has_table_key(result, writing, &positions) {
            let warning =
                "keeps only one of the rows that share a key, and its query may return several; group by the key";
            options.warnings.push(warning.to_owned());
        }
    }

    let unchanged = result.columns.iter().enumerate().map(|(index, it)| (it.name.as_str(), position_name(index)));
    let is_projection = select.is_empty();
    if is_projection && items == Vec::from_iter(unchanged) {
        return None;
    }

    select += &Vec::from_iter(items.iter().map(|(name, value)| format!("{value} AS {}", identifier(name)))).join(", ");
    Some(Conversion { select, width: result.columns.len(), is_projection })
}

/// Returns the position in the result of each of the table's columns, unless the statement leaves it out.
fn positions(
    insert: &Insert,
    result: &StreamSchema,
    writing: &Writing,
    options: &mut Options<'_>,
) -> Option<Vec<Option<usize>>> {
    let selected = selected(result);
    let expected = if insert.columns.is_empty() { writing.columns.len() } else { insert.columns.len() };
    if selected.len() != expected {
        let message = format!("the query has {} columns, but `{}` takes {expected}", selected.len(), insert.table.text);
        options.refuse(
            &insert.table.span,
            message,
            "select one value for each column, or list the columns after the table",
        );
        return None;
    }
    if insert.columns.is_empty() {
        return Some(selected.into_iter().map(Some).collect());
    }

    let names = || writing.columns.iter().map(|column| column.name.as_str());
    let mut positions = vec![None; writing.columns.len()];
    for (listed @ Word { text, span }, position) in insert.columns.iter().zip(selected) {
        let Some(index) = names().position(|name| name == text).or_else(|| names().position(|name| listed.is(name)))
        else {
            options.problems.at(span, format!("unknown column `{text}`")).suggest(text, names());
            return None;
        };
        if positions[index].replace(position).is_some() {
            options.refuse(span, format!("the column `{text}` appears twice"), "remove one");
        }
    }
    Some(positions)
}

/// Returns `true` if the columns that fill the table's key identify the rows of an updating result.
fn has_table_key(result: &StreamSchema, writing: &Writing, positions: &[Option<usize>]) -> bool {
    let key = writing.columns.iter().zip(positions).filter(|(column, _)| writing.key.contains(&column.name));
    let key = Vec::from_iter(key.filter_map(|(_, position)| *position));
    result.unique_keys().any(|own| own.iter().all(|index| key.contains(index)))
}

/// Refuses a `GROUP BY` with more keys than the table. Flink keeps the group that changed last, which depends on timing.
pub(super) fn refuse_finer_groups(
    insert: &Insert,
    result: &StreamSchema,
    group_keys: usize,
    writing: &Writing,
    options: &mut Options<'_>,
) {
    if writing.updates != Updates::Upserted || !(1..group_keys).contains(&writing.key.len()) {
        return;
    }

    if positions(insert, result, writing, options).is_some_and(|it| !has_table_key(result, writing, &it)) {
        let key = writing.key.join(", ");
        let message = format!(
            "the query groups by more than the key of `{}`, so its groups could overwrite each other",
            insert.table.text
        );
        let help = format!(
            "group only by ({key}), extend the PRIMARY KEY, or choose the latest group, as in \
             SELECT DISTINCT ON ({key}) ... GROUP BY {key}, day ORDER BY {key}, day DESC"
        );
        options.refuse(&insert.table.span, message, &help);
    }
}

/// Returns the SQL that converts a value, or `None` if the types are unrelated.
fn cast(value: String, from: DataType, to: DataType) -> Option<String> {
    let is_number = |it: DataType| it.is_decimal() || matches!(it, DataType::Int | DataType::Float);
    let is_time = |it: DataType| matches!(it, DataType::Date | DataType::Timestamp);
    let is_list = |it: DataType| it.item().is_some() || it.base() == DataType::Json;

    let operand = match (from, to) {
        _ if from == to => return Some(value),
        (_, DataType::Nested(_)) if is_list(from) || from == DataType::Text => value,
        (DataType::Nested(_), DataType::Text) | (DataType::Text, DataType::Json) => value,
        (_, DataType::Json) => return Some(format!("to_jsonb({value})")),
        _ if (is_list(from) && is_list(to)) || (is_time(from) && is_time(to)) => value,
        (DataType::Json, _) => format!("{value} #>> '{{}}'"),
        // Flink truncates, where a cast would round. This also gives its result for the average of ints.
        (_, DataType::Int) if is_number(from) => format!("trunc({value})"),
        _ if is_number(from) && is_number(to) => value,
        _ => return None,
    };
    Some(format!("CAST({operand} AS {})", Type::from(to)))
}

/// Formats a timestamp as Flink does, without trailing zeros in its fraction.
fn format_time(value: String, output: &Output) -> String {
    let Some(separator) = output.separator else { return value };
    let seconds = format!("YYYY-MM-DD\"{separator}\"HH24:MI:SS");

    let text = match output.declared.size.unwrap_or(6).min(6) {
        0 => format!("to_char({value}, '{seconds}')"),
        digits => format!("rtrim(rtrim(to_char({value}, '{seconds}.FF{digits}'), '0'), '.')"),
    };
    if output.declared.has_zone { format!("{text} || 'Z'") } else { text }
}

/// Returns the SQL for an object without spaces and with its members in order, because its bytes choose the partition.
fn json_object(members: &[(&str, String)], prefix: &str) -> String {
    let member = |(name, value): &(&str, String)| {
        let name = serde_json::Value::from(name.strip_prefix(prefix).unwrap_or(name));
        format!("{} || coalesce(to_jsonb({value})::text, 'null')", literal(&format!("{name}:")))
    };
    format!("'{{' || {} || '}}'", Vec::from_iter(members.iter().map(member)).join(" || ',' || "))
}
