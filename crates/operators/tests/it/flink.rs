//! Compares Flink's dialect with Flink.
//!
//! `tests/flink` has a table of edge values, expressions and queries over it, and the answers that Flink gave. The soak
//! test asks Flink again, also about random combinations. With `SQUALL_WRITE_GOLDEN=1`, it records the answers.

#![expect(clippy::unwrap_used, reason = "the helpers of a test read its own files")]

use std::collections::BTreeMap;
use std::str::FromStr as _;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use squall::testing::{CompleteOptions, Mock, complete_topology};
use squall::{Column, DataType, Decimal, Declarer, FromValue as _, Next, Result, Spout, SpoutCollector};
use squall::{Timestamp, TopologyBuilder, Value};
use squall_operators::{QueryOptions, add_query};
use squall_sql::{Catalog, Dialect, StreamSchema};
use squall_types::Shape;

use crate::common::{rejected, result};

const ROWS: usize = 30;
const ANSWERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/flink/answers.jsonl");
/// The start of a case that Flink accepts, and that the dialect must refuse.
const REFUSED: &str = "refused: ";
/// The start of a case that runs in [`ZONE`]. Such cases come last.
const ZONED: &str = "zoned: ";
/// Some values of the table are in the hours that this zone skips or repeats.
const ZONE: &str = "Europe/London";
/// The only reasons for rejecting a row to which Flink gives a value.
const LIMITS: [&str; 4] =
    ["Flink has no dependable result", "timestamp out of range", "interval out of range", "larger than 16 MiB"];

/// A column, whose values repeat.
#[derive(Deserialize)]
struct Input {
    name: String,
    #[serde(rename = "type")]
    sql_type: String,
    values: Vec<Json>,
}

/// Flink's answer to a case.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Answer {
    case: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
    types: Vec<String>,
    rows: Vec<Vec<Json>>,
    /// The input rows for which Flink has thrown an exception.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failed: Vec<usize>,
}

fn inputs() -> Vec<Input> {
    let time = |row: usize| json!(format!("2026-03-01T00:{:02}:{:02}", row * row / 2 / 60, row * row / 2 % 60));

    let mut columns = vec![
        Input { name: "id".into(), sql_type: "INT".into(), values: (0..ROWS).map(Json::from).collect() },
        Input { name: "rowtime".into(), sql_type: "TIMESTAMP(3)".into(), values: (0..ROWS).map(time).collect() },
    ];
    columns.extend(serde_json::from_str::<Vec<Input>>(include_str!("../flink/columns.json")).unwrap());
    columns
}

fn cases() -> impl Iterator<Item = &'static str> {
    include_str!("../flink/cases.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("--"))
}

fn is_query(case: &str) -> bool {
    without_marks(case).starts_with("SELECT")
}

fn without_marks(case: &str) -> &str {
    case.trim_start_matches(ZONED).trim_start_matches(REFUSED)
}

fn query(case: &str) -> String {
    let sql = without_marks(case);
    if is_query(case) { sql.to_owned() } else { format!("SELECT id, {sql} AS r FROM t") }
}

fn data_type(sql_type: &str) -> DataType {
    let (name, rest) = sql_type.split_once(['(', '<']).unwrap_or((sql_type, ")"));
    let inner = &rest[..rest.len() - 1];

    match name {
        "BOOLEAN" => DataType::Bool,
        "TINYINT" | "SMALLINT" | "INT" | "BIGINT" => DataType::Int,
        "FLOAT" | "DOUBLE" => DataType::Float,
        "DECIMAL" => {
            let (precision, scale) = inner.split_once(", ").unwrap();
            DataType::decimal(precision.parse().unwrap(), scale.parse().unwrap()).unwrap()
        }
        "BYTES" | "BINARY" | "VARBINARY" => DataType::Bytes,
        "DATE" => DataType::Date,
        "TIMESTAMP" | "TIMESTAMP_LTZ" => DataType::Timestamp,
        "ARRAY" => DataType::any_list_of(data_type(inner.trim_end_matches(" NOT NULL"))).unwrap(),
        "MAP" => DataType::nested(Shape::Map(data_type(inner.split_once(", ").unwrap().1))).unwrap(),
        _ => DataType::Text,
    }
}

/// Reads a value of the input or of an answer.
fn value(json: &Json, data_type: DataType) -> Value {
    match (json, data_type) {
        (Json::Null, _) => Value::Null,
        (Json::Bool(truth), _) => (*truth).into(),
        (Json::Number(number), DataType::Int) => number.as_i64().into(),
        (Json::Number(micros), _) => Timestamp::from_micros(micros.as_i64().unwrap()).into(),
        (Json::Array(items), _) => {
            Value::List(items.iter().map(|item| value(item, data_type.any_item().unwrap())).collect())
        }
        (Json::Object(entries), _) => {
            let Some(Shape::Map(item)) = data_type.shape() else { panic!("{data_type} is not a map") };
            Value::Map(
                BTreeMap::from_iter(entries.iter().map(|(key, it)| (key.as_str().into(), value(it, *item)))).into(),
            )
        }
        (Json::String(text), DataType::Float) => text.parse::<f64>().unwrap().into(),
        (Json::String(text), DataType::Decimal { .. }) => Decimal::from_str(text).unwrap().into(),
        (Json::String(text), DataType::Bytes) => {
            let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
            Value::Bytes(Vec::from_iter((0..text.len()).step_by(2).map(byte)).into())
        }
        (Json::String(text), DataType::Date) => Timestamp::from_str(&format!("{text}T00:00:00Z")).unwrap().into(),
        (Json::String(text), DataType::Timestamp) => Timestamp::from_str(&format!("{text}Z")).unwrap().into(),
        (Json::String(text), _) => text.as_str().into(),
    }
}

/// Java's mathematical functions and the order of a sum may change the last digits of a float.
fn is_same(own: &Value, flinks: &Value, sql_type: &str, has_sums: bool) -> bool {
    match (own, flinks) {
        (Value::Null, _) | (_, Value::Null) => own == flinks,
        _ if sql_type.starts_with("DECIMAL") => Decimal::from_value(own) == Decimal::from_value(flinks),
        (Value::List(own), Value::List(flinks)) => {
            let item_type = sql_type.trim_start_matches("ARRAY<").trim_end_matches('>').trim_end_matches(" NOT NULL");
            own.len() == flinks.len() && own.iter().zip(flinks.iter()).all(|(a, b)| is_same(a, b, item_type, has_sums))
        }
        (Value::Float(own), Value::Float(flinks)) if sql_type == "FLOAT" && !has_sums => {
            (*own as f32).total_cmp(&(*flinks as f32)).is_eq() || (own.is_nan() && flinks.is_nan())
        }
        (Value::Float(own), Value::Float(flinks)) => {
            let tolerance = if sql_type == "FLOAT" { 1e-6 } else { 1e-12 };
            own.total_cmp(flinks).is_eq()
                || (own.is_nan() && flinks.is_nan())
                || (flinks.is_finite() && (own - flinks).abs() <= tolerance * flinks.abs())
        }
        (Value::Str(own), Value::Str(flinks)) if own.len() > 10 && own.contains('.') && flinks.contains('.') => {
            let numbers = own.parse::<f64>().ok().zip(flinks.parse::<f64>().ok());
            own == flinks || numbers.is_some_and(|(a, b)| a.total_cmp(&b).is_ne() && (a - b).abs() <= 1e-12 * b.abs())
        }
        // The sign of a computed NaN depends on the processor.
        (Value::Bytes(own), Value::Bytes(flinks)) if is_nan(own) => is_nan(flinks),
        _ => own == flinks,
    }
}

fn is_nan(bytes: &[u8]) -> bool {
    matches!(bytes, [0x7f | 0xff, 0xf8, 0, 0, 0, 0, 0, 0] | [0x7f | 0xff, 0xc0, 0, 0])
}

struct Table(Vec<String>);

impl Spout for Table {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", &self.0);
    }

    fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        Ok(Next::Done)
    }
}

struct Squall {
    catalog: Catalog,
    rows: Vec<Vec<Value>>,
}

impl Squall {
    fn new() -> Self {
        let inputs = inputs();
        let columns = Vec::from_iter(inputs.iter().map(|it| Column::new(it.name.as_str(), data_type(&it.sql_type))));

        let mut catalog = Catalog::default();
        catalog.env.set_dialect(Dialect::Flink);
        for (input, column) in inputs.iter().zip(&columns).filter(|(_, column)| column.data_type.shape().is_none()) {
            catalog.env.declare_type("t", column, &input.sql_type).unwrap();
        }
        catalog.streams.insert("t".into(), StreamSchema::new(columns).with_event_time(1));

        let cell =
            |input: &Input, row: usize| value(&input.values[row % input.values.len()], data_type(&input.sql_type));
        Self { catalog, rows: (0..ROWS).map(|row| inputs.iter().map(|input| cell(input, row)).collect()).collect() }
    }

    /// Runs a case, and describes its first difference from Flink's answer. A refusal is a difference if `must_accept`.
    fn compare(&self, answer: &Answer, must_accept: bool) -> Result<(), String> {
        let mut catalog = self.catalog.clone();
        if answer.case.starts_with(ZONED) {
            catalog.env.set_time_zone(ZONE).unwrap();
        }

        let planned = match (squall_sql::plan(&query(&answer.case), &catalog), answer.case.contains(REFUSED)) {
            (Ok(planned), false) => planned,
            (Ok(_), true) => return Err("it is accepted".to_owned()),
            (Err(errors), false) if must_accept => return Err(format!("it is refused: {}", errors[0].message)),
            (Err(_), _) => return Ok(()),
        };

        let types = Vec::from_iter(answer.types.iter().map(|it| data_type(it.trim_end_matches(" *ROWTIME*"))));
        let own_types = Vec::from_iter(planned.output().columns.iter().map(|column| column.data_type));
        if own_types != types {
            return Err(format!("the types are {own_types:?}, and not {:?}", answer.types));
        }

        let mut builder = TopologyBuilder::new("test");
        let names = Vec::from_iter(self.catalog.streams["t"].columns.iter().map(|column| column.name.clone()));
        builder.spout("t", move || Table(names.clone()));
        add_query(&mut builder, "q", &planned, QueryOptions::default());
        let done = complete_topology(builder, CompleteOptions::new().mock("t", Mock::rows(self.rows.clone()))).unwrap();

        let mut own = result(&done, "q", planned.output());
        let mut skipped = answer.failed.clone();
        for (record, reason) in rejected(&done) {
            let id = Json::from_str(&record).ok().and_then(|row| row["id"].as_u64()).ok_or(reason.clone())? as usize;
            if !skipped.contains(&id) && !LIMITS.iter().any(|limit| reason.contains(limit)) {
                return Err(format!("row {id} is rejected: {reason}"));
            }
            skipped.push(id);
        }

        let typed = |row: &Vec<Json>| Vec::from_iter(row.iter().zip(&types).map(|(json, it)| value(json, *it)));
        let mut flinks = Vec::from_iter(answer.rows.iter().map(typed));
        for rows in [&mut own, &mut flinks] {
            rows.retain(|row| !skipped.iter().any(|id| row[0] == Value::Int(*id as i64)));
            rows.sort();
        }

        let has_sums = is_query(&answer.case);
        for (own, flinks) in own.iter().zip(&flinks) {
            if !own.iter().zip(flinks).zip(&answer.types).all(|((a, b), sql_type)| is_same(a, b, sql_type, has_sums)) {
                return Err(format!("it has {own:?}, and not {flinks:?}"));
            }
        }
        if own.len() == flinks.len() {
            Ok(())
        } else {
            Err(format!("it has {} rows, and not {}", own.len(), flinks.len()))
        }
    }

    fn assert_agrees(&self, answers: &[Answer], must_accept: bool) {
        let differs = |answer: &Answer| Some(format!("{}: {}", answer.case, self.compare(answer, must_accept).err()?));
        let differences = Vec::from_iter(answers.iter().filter(|it| it.refused.is_none()).filter_map(differs));

        assert!(differences.is_empty(), "{} cases differ:\n{}", differences.len(), differences.join("\n"));
    }
}

fn recorded() -> Vec<Answer> {
    std::fs::read_to_string(ANSWERS).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn the_dialect_gives_flinks_recorded_answers() {
    let answers = recorded();
    assert!(answers.iter().map(|answer| answer.case.as_str()).eq(cases()), "record the answers to the new cases");

    Squall::new().assert_agrees(&answers, true);
}

mod soak {
    use super::*;
    use crate::oracle::Random;

    const COMBINATIONS: usize = 1_500;

    fn ask_flink(cases: Vec<String>) -> Vec<Answer> {
        let (zoned, plain) = cases.into_iter().partition(|case| case.starts_with(ZONED));

        let mut answers = ask_in_zone(plain, "UTC");
        answers.extend(ask_in_zone(zoned, ZONE));
        answers
    }

    fn ask_in_zone(cases: Vec<String>, zone: &str) -> Vec<Answer> {
        let inputs = inputs();
        let row = |row: usize| Vec::from_iter(inputs.iter().map(|input| &input.values[row % input.values.len()]));
        let request = json!({
            "columns": Vec::from_iter(inputs.iter().map(|input| [&input.name, &input.sql_type])),
            "rows": Vec::from_iter((0..ROWS).map(row)),
            "zone": zone,
            "queries": Vec::from_iter(cases.iter().map(|case| query(case))),
        });

        let answers: Vec<Answer> = serde_json::from_str(&squall_test_servers::ask_flink(&request.to_string())).unwrap();
        cases.into_iter().zip(answers).map(|(case, answer)| Answer { case, ..answer }).collect()
    }

    /// Replaces one column of an expression with another expression of that column's type.
    fn combine(expressions: &[Answer], inputs: &[Input], random: &mut Random) -> Option<String> {
        let mut choose = |count: usize| (count > 0).then(|| random.below(count as i64) as usize);
        let outer = &expressions[choose(expressions.len())?].case;

        let mut words =
            Vec::from_iter(outer.split_inclusive(|letter: char| !letter.is_alphanumeric()).map(str::to_owned));
        let place = choose(words.len())?;
        let is_quoted = words[..place].concat().matches('\'').count() % 2 == 1;
        let name = words[place].trim_end_matches(|letter: char| !letter.is_alphanumeric());
        let input = inputs.iter().find(|input| input.name == name && !is_quoted)?;

        let fitting = Vec::from_iter(
            expressions.iter().filter(|it| data_type(&it.types[1]).base() == data_type(&input.sql_type).base()),
        );
        let inner = without_marks(&fitting[choose(fitting.len())?].case);
        words[place] = format!("({inner}){}", &words[place][name.len()..]);
        Some(words.concat())
    }

    /// Leaves out the rows in which a condition reads NaN. Flink's optimizer rewrites conditions as if none could.
    fn skip_compared_nans(answer: &mut Answer, inputs: &[Input]) {
        if answer.types.get(1).is_none_or(|sql_type| sql_type != "BOOLEAN") {
            return;
        }

        let words = Vec::from_iter(answer.case.split(|letter: char| !letter.is_alphanumeric()));
        for input in inputs.iter().filter(|input| words.contains(&input.name.as_str())) {
            answer.failed.extend((0..ROWS).filter(|row| input.values[row % input.values.len()] == "NaN"));
        }
    }

    #[test]
    #[ignore = "soak"]
    fn flink_answers_the_listed_cases_alike() {
        let answers = ask_flink(cases().map(str::to_owned).collect());
        let invalid = Vec::from_iter(answers.iter().filter_map(|it| Some((&it.case, it.refused.as_ref()?))));

        if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
            let lines = answers.iter().map(|answer| serde_json::to_string(answer).unwrap() + "\n");
            std::fs::write(ANSWERS, lines.collect::<String>()).unwrap();
        }
        Squall::new().assert_agrees(&answers, true);
        assert!(invalid.is_empty(), "Flink refuses {invalid:#?}");
    }

    #[test]
    #[ignore = "soak"]
    fn flink_answers_random_combinations_alike() {
        let seed = std::env::var("SQUALL_SEED")
            .map_or(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs(), |it| it.parse().unwrap());
        println!("SQUALL_SEED={seed}");

        let mut expressions = recorded();
        expressions.retain(|answer| !is_query(&answer.case) && !answer.case.contains(REFUSED));
        let inputs = inputs();
        let mut random = Random(seed);
        let cases = std::iter::repeat_with(|| combine(&expressions, &inputs, &mut random)).flatten().take(COMBINATIONS);

        let mut answers = ask_flink(cases.collect());
        for answer in &mut answers {
            skip_compared_nans(answer, &inputs);
        }
        assert!(answers.iter().filter(|answer| answer.refused.is_none()).count() > COMBINATIONS / 2);
        Squall::new().assert_agrees(&answers, false);
    }
}
