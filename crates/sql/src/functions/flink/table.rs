//! The operators and functions that Flink's dialect replaces. Any other has the same result in both dialects.

use super::types::Narrow;
use super::{Call, Compiled, json, list, number, raw, text, time};
use crate::expr::flink::AVG;

/// The implementation of an [`Entry`].
#[derive(Clone, Copy)]
pub(super) enum Implementation {
    /// The overloads with this name in the dialect's modules, and the type of their result.
    Overloads(&'static str, Narrow),
    /// A function that depends on the types. For types that Flink does not accept, the default dialect applies.
    Typed(fn(&Call<'_>) -> Compiled),
    /// That of the default dialect, with this type.
    Default(Narrow),
    /// That of the default dialect, with the type of the first argument.
    DefaultAsFirst,
    /// None, because Flink's result cannot be repeated. The text is the advice.
    Refused(&'static str),
}

/// The operators or functions that differ in one way.
pub(crate) struct Entry {
    /// A name in capitals stands for a form with its own syntax.
    names: &'static [&'static str],
    /// Flink's behaviour, as a phrase that follows "in Flink,". It is empty if only the result's type differs.
    pub difference: &'static str,
    pub(super) implementation: Implementation,
}

/// Stands for the called name in [`Implementation::Overloads`].
pub(super) const OWN: &str = "";

const fn entry(names: &'static [&'static str], implementation: Implementation, difference: &'static str) -> Entry {
    Entry { names, difference, implementation }
}

const fn overloads(names: &'static [&'static str], narrow: Narrow, difference: &'static str) -> Entry {
    entry(names, Implementation::Overloads(OWN, narrow), difference)
}

const fn typed(names: &'static [&'static str], compile: fn(&Call<'_>) -> Compiled, difference: &'static str) -> Entry {
    entry(names, Implementation::Typed(compile), difference)
}

fn sum_or_shift(call: &Call<'_>) -> Compiled {
    number::arithmetic(call)?.map_or_else(|| time::shifted(call), |sum| Ok(Some(sum)))
}

const PLAIN: Narrow = Narrow::None;

const TABLE: &[Entry] = &[
    // Numbers
    typed(&["+", "-"], sum_or_shift, "an int wraps around at its size, and a date stays a date"),
    typed(&["*"], number::arithmetic, "an int wraps around at its size, and a long decimal loses places"),
    typed(&["/"], number::arithmetic, "a double divided by 0 is infinite, and a decimal has a fixed scale"),
    typed(&["%", "mod"], number::arithmetic, ""),
    typed(&["=", "<>", "<", "<=", ">", ">="], number::compare, ""),
    typed(&["IN"], number::is_listed, ""),
    typed(&["abs", "sign"], number::signed, ""),
    typed(&["ceil", "ceiling", "floor"], number::whole, "an int stays an int"),
    typed(&["round"], number::round, "a half is rounded away from zero, and an int stays an int"),
    typed(&["truncate"], number::round, "an int stays an int"),
    typed(&["greatest", "least"], number::extreme, "it is NULL if any argument is"),
    overloads(&["log"], PLAIN, "the base defaults to e"),
    overloads(
        &["power", "sqrt", "exp", "ln", "log2", "log10", "asin", "acos", "sin", "cos", "tan"],
        PLAIN,
        "an undefined result is NaN or infinite",
    ),
    overloads(&["cot", "atan", "atan2", "sinh", "cosh", "tanh", "degrees", "radians"], PLAIN, ""),
    // Aggregates. The planner rewrites `avg`, and the binder narrows `sum`.
    typed(&[AVG], number::average, ""),
    // Text
    typed(&["concat"], text::concat, "it is NULL if any argument is"),
    entry(&["char_length", "character_length", "cardinality"], Implementation::Default(Narrow::INT), ""),
    entry(&["strpos"], Implementation::Overloads("instr", Narrow::INT), ""),
    entry(
        &["substring", "substr"],
        Implementation::Overloads("substring", PLAIN),
        "a start of 0 is 1, and a negative one counts from the end",
    ),
    overloads(&["instr", "locate"], Narrow::INT, ""),
    overloads(&["upper", "lower", "initcap"], PLAIN, "letters beyond ASCII can have another case"),
    overloads(&["left", "right"], PLAIN, "a negative length gives empty text"),
    overloads(&["lpad", "rpad"], PLAIN, "a negative length or an empty filler gives NULL"),
    overloads(&["overlay"], PLAIN, "a position outside the text changes nothing"),
    overloads(&["replace", "split", "split_index"], PLAIN, "an empty separator matches"),
    typed(&["ltrim", "rtrim", "btrim"], text::trim, ""),
    overloads(&["translate"], PLAIN, "a set that is NULL is empty"),
    overloads(&["ascii"], Narrow::INT, "it is the first byte, with a sign"),
    overloads(&["chr"], PLAIN, "the code is taken modulo 256"),
    typed(&["parse_url"], text::parse_url, "it is NULL without a known protocol"),
    overloads(&["url_encode"], PLAIN, "a space becomes a plus sign"),
    overloads(&["url_decode", "from_base64"], PLAIN, "invalid text has another result"),
    overloads(&["bin", "to_base64", "is_digit", "is_alpha", "is_decimal"], PLAIN, ""),
    overloads(&["regexp_replace"], PLAIN, "all matches are replaced, and the replacement is plain text"),
    overloads(&["regexp", "regexp_extract", "regexp_substr"], PLAIN, "classes such as \\w hold only ASCII"),
    overloads(&["regexp_count"], Narrow::INT, "classes such as \\w hold only ASCII"),
    overloads(&["str_to_map"], PLAIN, "empty pairs at the end are dropped"),
    entry(
        &["encode", "decode"],
        Implementation::Refused("use CAST(s AS BYTES) or CAST(b AS STRING), which use UTF-8"),
        "the second argument is a character set",
    ),
    // Times
    typed(&["EXTRACT"], time::extract, "it is an int, and Sunday is day 1 of the week"),
    typed(
        &["year", "quarter", "month", "week", "dayofyear", "dayofmonth", "dayofweek", "hour", "minute", "second"],
        time::extract,
        "",
    ),
    typed(&["FLOOR", "CEIL"], time::round, "a week starts on Sunday, and a date stays a date"),
    typed(&["timestampdiff"], time::difference, "months are counted in another way"),
    typed(&["timestampadd"], time::add_units, "a date can stay a date"),
    typed(&["to_timestamp_ltz"], time::from_epoch, "a number out of range gives NULL"),
    overloads(&["to_timestamp"], Narrow::Local(3), "invalid text gives NULL"),
    overloads(&["to_date", "convert_tz"], PLAIN, "invalid text gives NULL, and the pattern is Java's"),
    overloads(&["unix_timestamp"], PLAIN, "invalid text gives the smallest int"),
    overloads(&["from_unixtime"], PLAIN, "it is text"),
    overloads(&["date_format"], PLAIN, "weeks start on Sunday"),
    // Arrays
    typed(&["array_contains", "array_position"], list::with_one, "a missing item gives false or 0, and not NULL"),
    typed(&["array_append", "array_prepend", "array_remove"], list::with_one, "it is NULL if the array is"),
    typed(&["array_concat"], list::concat, "it is NULL if any array is"),
    typed(&["array_sort"], list::sort, ""),
    typed(&["array_join"], list::join, ""),
    entry(&["array_distinct", "array_slice", "array_max", "array_min"], Implementation::DefaultAsFirst, ""),
    // JSON
    typed(&["json_value"], json::value, "an object or an array gives NULL"),
    typed(&["json_query", "json_exists"], json::query, "null counts as missing, and the text has no spaces"),
    typed(&["json_string", "json_array", "jsonb_build_object"], json::build, "it is text without spaces"),
    typed(&["IS JSON"], json::is_json, "it is false for NULL"),
    // Formats
    typed(&["JSON_FIELD"], json::field, ""),
    typed(&["RAW_BYTES"], raw::write, ""),
    typed(&["RAW_VALUE"], raw::read, ""),
];

/// Returns the entry of an operator or a function.
pub(crate) fn find(name: &str) -> Option<&'static Entry> {
    TABLE.iter().find(|entry| entry.names.contains(&name))
}

/// Returns the names of the functions that users call.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    TABLE.iter().flat_map(|entry| entry.names).copied().filter(|name| name.starts_with(char::is_lowercase))
}
