use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{Decimal, FromValue as _};

fn values_of(vector: &Vector) -> Vec<Value> {
    (0..vector.rows()).map(|row| vector.value(row)).collect()
}

/// Columns of one type, or of several, with and without nulls.
fn columns() -> impl Strategy<Value = Vec<Value>> {
    let kinds = || {
        vec![
            Just(Value::Null).boxed(),
            any::<bool>().prop_map(Value::Bool).boxed(),
            any::<i64>().prop_map(Value::Int).boxed(),
            any::<f64>().prop_map(Value::Float).boxed(),
            (-99_999..99_999_i128, 0..5_u32)
                .prop_map(|(digits, scale)| Decimal::new(digits, scale).unwrap().into())
                .boxed(),
            any::<i64>().prop_map(|micros| Value::Timestamp(Timestamp::from_micros(micros))).boxed(),
            "[ab]{0,40}".prop_map(|text| Value::Str(crate::Str::packed(&text))).boxed(),
        ]
    };
    let chosen = prop::sample::subsequence(kinds(), 1..3);
    chosen.prop_flat_map(|kinds| prop::collection::vec(prop::strategy::Union::new(kinds), 1..30))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn every_form_keeps_its_values(values in columns(), picks in prop::collection::vec(any::<prop::sample::Index>(), 0..80)) {
        let rows = Vec::from_iter(picks.iter().map(|pick| pick.index(values.len()) as u32));
        let expected = Vec::from_iter(rows.iter().map(|row| values[*row as usize].clone()));

        let mut block = Block::new(values.len(), 1);
        block.push(Vector::from_iter(values));
        let block = Block::unpack(&block.gather(&rows, |_| true).pack()).unwrap();
        let vector = &block.columns()[1];

        prop_assert_eq!(&values_of(vector), &expected);
        prop_assert_eq!(&values_of(&vector.map(&mut |value| Some(value.clone())).unwrap()), &expected);
        prop_assert_eq!(&Vec::from_iter(block.to_rows(3).0.into_iter().skip(1).step_by(3)), &expected);

        let nulls = vector.nulls().map_or(vec![false; rows.len()], Cow::into_owned);
        prop_assert_eq!(nulls, Vec::from_iter(expected.iter().map(Value::is_null)));
    }

    #[test]
    fn the_digits_of_a_column_are_those_of_its_values(values in columns()) {
        let vector = Vector::from_iter(values.clone());

        if let Some((digits, scale)) = vector.decimals() {
            for (value, digits) in values.iter().zip(digits.iter()).filter(|(value, _)| !value.is_null()) {
                prop_assert_eq!(Decimal::from_value(value), Decimal::new((*digits).into(), scale.into()));
            }
        }
    }
}

#[test]
fn prices_have_digits_at_their_greatest_scale() {
    let prices = Vector::from_iter([3.0, -0.5, 19.99].map(Value::Float));
    assert_eq!(prices.decimals(), Some((vec![300, -50, 1_999].into(), 2)));
}

#[test]
fn an_entry_that_no_row_has_cannot_fail_a_conversion() {
    let numbers = Vector::new(Data::Dictionary { entries: [Value::Int(0), Value::Int(2)].into(), indexes: vec![1; 9] });
    let quotients = numbers.map(&mut |value| 6_i64.checked_div(value.as_i64()?).map(Value::Int));
    assert_eq!(values_of(&quotients.unwrap()), vec![Value::Int(3); 9]);
}

#[test]
fn large_results_are_not_computed() {
    let long = Value::from("x".repeat(1 << 20));
    assert!(Vector::compute(3, &mut |_| Some(long.clone())).is_some());
    assert!(Vector::compute(5, &mut |_| Some(long.clone())).is_none());
}

#[test]
fn texts_keep_their_values_and_each_must_be_valid() {
    let long = "é".repeat(20);
    let texts =
        Texts::new(["a", &long].into_iter().map(str::as_bytes)).unwrap().spread([false, true, true].into_iter());

    let mut block = Block::new(3, 0);
    block.push(Vector::new(Data::Texts(texts)).with_nulls(Some(vec![true, false, false])));
    let block = Block::unpack(&block.gather(&[2, 0, 1, 2], |_| true).pack()).unwrap();
    assert_eq!(block.to_rows(1).0, [long.as_str().into(), Value::Null, "a".into(), long.as_str().into()]);

    assert!(Texts::new("é".as_bytes().chunks(1)).is_none());
}

#[test]
fn lists_of_columns_keep_their_items_and_nulls() {
    let mut items = Block::new(3, 0);
    items.push(Vector::new(Data::Ints(vec![1, 2, 3])));
    items.push(Vector::from_iter([Value::Float(0.5), Value::Float(1.5), Value::Null]));

    let mut block = Block::new(3, 0);
    block.push(Vector::new(Data::Lists(items)).with_nulls(Some(vec![false, true, false])));
    let block = Block::unpack(&block.gather(&[2, 1, 0], |_| true).pack()).unwrap();

    let pair = |first: i64, second: Value| Value::List([Value::Int(first), second].into());
    assert_eq!(block.to_rows(1).0, [pair(3, Value::Null), Value::Null, pair(1, Value::Float(0.5))]);
}
