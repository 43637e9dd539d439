//! Compares seeded random expressions with a real PostgreSQL server.
//!
//! `SQUALL_SEED` chooses other expressions and rows.

use squall_sql::Environment;
use squall_test_servers::Postgres;
use squall_types::{DataType, Value};

use super::grammar::{KINDS, expand};
use super::{Random, compile, eval};

const ROWS: usize = 16;
/// Each rule is expanded once for each of these depths.
const DEPTHS: [usize; 6] = [0, 0, 1, 1, 2, 3];

/// Returns, for each row, the text form of the result, null, or `false` for an error in the data.
const OUTCOMES: &str = "
    CREATE FUNCTION outcomes(expression text) RETURNS jsonb LANGUAGE plpgsql AS $$
    DECLARE results jsonb := '[]'; result text; wanted int;
    BEGIN
        FOR wanted IN SELECT id FROM samples ORDER BY id LOOP
            BEGIN
                EXECUTE 'SELECT (' || expression || ')::text FROM samples WHERE id = $1' INTO result USING wanted;
                results := results || jsonb_build_array(result);
            EXCEPTION
                WHEN data_exception THEN results := results || 'false'::jsonb;
                WHEN OTHERS THEN results := results || jsonb_build_array('refused: ' || SQLERRM);
            END;
        END LOOP;
        RETURN results;
    END $$";

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Creates the table `samples`, and returns the same rows as Squall parses them.
fn load(postgres: &Postgres, names: &[String], random: &mut Random) -> Vec<Vec<Value>> {
    let kinds = || KINDS.iter().flat_map(|kind| [kind, kind]);
    let columns: Vec<_> = names.iter().zip(kinds()).map(|(name, kind)| format!("{name} {}", kind.sql_type)).collect();
    let (mut rows, mut tuples) = (Vec::new(), Vec::new());
    for id in 0..ROWS {
        let literals: Vec<String> = kinds()
            .map(|kind| {
                let literal = if random.below(8) == 0 { "NULL".into() } else { quote(random.pick(kind.samples)) };
                format!("{literal}::{}", kind.sql_type)
            })
            .collect();
        rows.push(literals.iter().map(|literal| eval(literal).expect(literal)).collect());
        tuples.push(format!("({id}, {})", literals.join(", ")));
    }
    let (columns, tuples) = (columns.join(", "), tuples.join(", "));
    postgres
        .psql(&format!("CREATE TABLE samples (id int, {columns}); INSERT INTO samples VALUES {tuples}; {OUTCOMES}"));
    rows
}

/// A float with 16 or 17 digits can have several text forms, so those are compared by value.
fn same(a: &Value, b: &Value) -> bool {
    let float =
        |value: &Value| value.as_str().filter(|text| text.len() > 16 && text.contains('.'))?.parse::<f64>().ok();
    a == b || float(a).is_some_and(|a| Some(a) == float(b))
}

/// Returns a description of the first row for which Squall's outcome is not the expected one.
fn difference(sql: &str, columns: &[(&str, DataType)], rows: &[Vec<Value>], expected: &[Value]) -> Option<String> {
    let expr = match compile(&format!("({sql})::text"), columns, &Environment::default()) {
        Ok(expr) => expr,
        Err(error) => return Some(format!("{sql}\n  refused: {error}")),
    };
    rows.iter().zip(expected).find_map(|(row, expected)| {
        let actual = expr.eval(row);
        let inputs: Vec<_> = expr.columns().iter().map(|&index| (columns[index].0, &row[index])).collect();
        (!same(actual.as_ref().unwrap_or(&Value::Bool(false)), expected))
            .then(|| format!("{sql}\n  with {inputs:?}\n  Squall: {actual:?}\n  PostgreSQL: {expected:?}"))
    })
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the seed can be set from outside")]
fn random_expressions_match_postgres() {
    let seed = std::env::var("SQUALL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (postgres, mut random) = (Postgres::start(), Random(seed));
    let names: Vec<String> = KINDS.iter().flat_map(|kind| [1, 2].map(|n| format!("{}{n}", kind.letter))).collect();
    let columns: Vec<_> = names.iter().enumerate().map(|(at, name)| (name.as_str(), KINDS[at / 2].data_type)).collect();
    let rows = load(&postgres, &names, &mut random);

    let (mut differences, mut values, mut total) = (Vec::new(), 0, 0);
    for kind in &KINDS {
        for depth in DEPTHS {
            let batch: Vec<String> = kind.rules().iter().map(|rule| expand(rule, depth, &mut random)).collect();
            let quoted: Vec<String> = batch.iter().map(|sql| quote(sql)).collect();
            let output = postgres.psql(&format!("SELECT outcomes(unnest(ARRAY[{}]))", quoted.join(", ")));
            assert_eq!(output.lines().count(), batch.len());
            for (sql, line) in batch.iter().zip(output.lines()) {
                let expected: Vec<Value> = serde_json::from_str(line).unwrap();
                values += expected.iter().filter(|outcome| outcome.as_str().is_some()).count();
                total += ROWS;
                differences.extend(difference(sql, &columns, &rows, &expected));
                if let Ok(expr) = compile(sql, &columns, &Environment::default()) {
                    assert_eq!(expr.data_type(), kind.data_type, "{sql}");
                }
            }
        }
    }
    differences.extend(super::types::differences(&postgres, &mut random));
    differences.sort_by_key(String::len);
    let shortest = differences[..differences.len().min(25)].join("\n");
    assert!(differences.is_empty(), "{} differences with seed {seed}:\n{shortest}", differences.len());
    assert!(values * 2 > total, "only {values} of {total} outcomes are neither NULL nor an error");
}
