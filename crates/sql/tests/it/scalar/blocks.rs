//! An expression gives the same values for a block of columns as for each of its rows.

use squall_sql::Environment;
use squall_types::vector::{Block, Data, Texts, Vector};
use squall_types::{DataType, Decimal, Timestamp, Value};

use super::{Random, compile};

const ROWS: usize = 24;
const COLUMNS: [(&str, DataType); 7] = [
    ("n", DataType::Int),
    ("m", DataType::Int),
    ("x", DataType::Float),
    ("d", DataType::Decimal { precision: 30, scale: 2 }),
    ("s", DataType::Text),
    ("t", DataType::Timestamp),
    ("b", DataType::Bool),
];

/// Returns the forms of a type, and how many of the first have no operand. A capital letter is an operand of that type.
fn forms(kind: char) -> (usize, Vec<&'static str>) {
    let (leaves, forms) = match kind {
        'I' => (
            5,
            "n; m; 3; 0; null::int; (I + I); (I - I); (I * I); (I / I); (I % I); (- I); abs(I); length(S); \
             coalesce(I, I); case when B then I else I end; case when B then 1 when B then 2 end; B::int; \
             D::int; case I when I then I end",
        ),
        'F' => (
            2,
            "x; 2.5::float; (F + F); (F - I); (F * F); (F / F); (F + D); round(F); floor(F); I::float; \
             case when B then F else I end",
        ),
        'D' => (
            3,
            "d; 0.05; 1000000.001; (D + D); (D - D); (D * D); (D * I); (I - D); (D / D); (I * 1.1); \
             coalesce(D, I); extract(hour from T); round(D, 1)",
        ),
        'S' => (3, "s; 'ab'; ''; upper(S); (S || S); I::text; coalesce(S, S); case when B then 'y' else 'z' end"),
        'T' => (
            2,
            "t; '2026-03-01'::timestamptz; (T + interval '1 day'); (T - interval '1 month'); \
             date_trunc('hour', T)",
        ),
        _ => (
            3,
            "b; true; null::bool; (I < I); (I = F); (F >= F); (F <> F); (D > D); (D <= I); (S = S); (S < S); \
             (T >= T); (B = B); (B and B); (B or B); (not B); (I is null); (S is not null); \
             (D between D and D); (I not between I and I); (I in (0, 3, null)); (S in ('ab', 'c')); \
             (S like '%b%'); (S like S); (B is true)",
        ),
    };
    (leaves, forms.split("; ").collect())
}

fn expression(random: &mut Random, kind: char, depth: usize) -> String {
    let (leaves, forms) = forms(kind);
    let form = random.pick(if depth == 0 { &forms[..leaves] } else { &forms });

    let mut sql = String::new();
    for letter in form.chars() {
        if letter.is_ascii_uppercase() {
            let depth = random.below(depth);
            sql += &expression(random, letter, depth);
        } else {
            sql.push(letter);
        }
    }
    sql
}

/// The usual values of a column, and then those at the limits of its type.
fn values(data_type: DataType) -> [Vec<Value>; 2] {
    let decimals = |texts: &[&str]| {
        Vec::from_iter(texts.iter().map(|text| text.parse::<Decimal>().expect("it is a number").into()))
    };
    let times = |all: &[i64]| Vec::from_iter(all.iter().map(|micros| Timestamp::from_micros(*micros).into()));

    match data_type {
        DataType::Int => [vec![1, 2, 3, -7, 40], vec![0, i64::MAX, i64::MIN, 10_i64.pow(15)]]
            .map(|it| it.into_iter().map(Value::Int).collect()),
        DataType::Float => [vec![0.5, -2.5, 3.0], vec![0.0, -0.0, f64::NAN, 1e308]]
            .map(|it| it.into_iter().map(Value::Float).collect()),
        DataType::Text => [vec!["ab".into(), "c".into()], vec!["".into(), "%".into(), "b".repeat(40).into()]],
        DataType::Timestamp => [times(&[1_772_323_200_000_000, 1_774_915_200_000_001]), times(&[-1, i64::MAX])],
        DataType::Bool => [vec![true.into(), false.into()], Vec::new()],
        _ => {
            [decimals(&["19.99", "0.05", "-3", "7.5"]), decimals(&["0", "9999999999999.99", "12345678901234567890.01"])]
        }
    }
}

/// Returns a column in any of the forms that can hold its values.
fn column(random: &mut Random, data_type: DataType) -> Vector {
    let [mut entries, extremes] = values(data_type);
    if random.below(4) == 0 {
        entries.extend(extremes);
    }
    if random.below(3) == 0 {
        entries.push(Value::Null);
    }

    let indexes = Vec::from_iter((0..ROWS).map(|_| random.below(entries.len()) as u32));
    let plain = Vector::from_iter(entries.clone()).gather(&indexes);
    match (random.below(6), plain.decimals()) {
        (0, _) => Vector::new(Data::Dictionary { entries: entries.into(), indexes }),
        (1, _) => Vector::constant(plain.value(0), ROWS),
        (2 | 3, Some((digits, scale))) if data_type.is_decimal() => {
            Vector::new(Data::Decimals { digits: digits.into_owned(), scale })
                .with_nulls(plain.mask().map(<[bool]>::to_vec))
        }
        (2 | 3, _) if data_type == DataType::Text => {
            let values = Vec::from_iter((0..ROWS).map(|row| plain.value(row)));
            let texts = Texts::new(values.iter().map(|value| value.as_str().unwrap_or_default().as_bytes()));
            Vector::new(Data::Texts(texts.expect("valid text")))
                .with_nulls(Some(values.iter().map(Value::is_null).collect()))
        }
        _ => (0..ROWS).map(|row| plain.value(row)).collect(),
    }
}

#[test]
fn random_expressions_give_the_values_of_their_rows_and_fail_only_if_a_row_does() {
    let mut random = Random(1);
    let mut vectorized = 0;

    for _ in 0..1_500 {
        let kind = random.pick(&['I', 'F', 'D', 'S', 'T', 'B', 'B']);
        let sql = expression(&mut random, kind, 4);
        // A constant pattern can be invalid.
        let Ok(expr) = compile(&sql, &COLUMNS, &Environment::default()) else { continue };
        vectorized += usize::from(expr.is_vectorized() && !expr.columns().is_empty());

        for _ in 0..6 {
            let mut block = Block::new(ROWS, 0);
            for (_, data_type) in COLUMNS {
                block.push(column(&mut random, data_type));
            }

            let (rows, _) = block.to_rows(COLUMNS.len());
            let expected: Option<Vec<_>> = rows.chunks(COLUMNS.len()).map(|row| expr.eval(row).ok()).collect();
            let actual = expr.eval_block(&block).map(|values| Vec::from_iter((0..ROWS).map(|row| values.value(row))));
            // The text also tells the sign of a zero.
            assert_eq!(format!("{actual:?}"), format!("{expected:?}"), "{sql}\n{block:?}");
        }
    }
    assert!(vectorized > 600, "{vectorized}");
}
