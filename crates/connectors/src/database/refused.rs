//! Finds refused rows in an output, by their indexes.

use std::collections::HashMap;

use squall::{Column, SinkError, Value};

use super::commit::Refusal;
use super::output::Output;
use crate::marker::StagedRows;

/// Returns the values of each refused row. `refused` must be in order.
pub(super) async fn rows(
    output: &mut Output<'_>,
    input: &[Column],
    refused: Vec<(usize, Refusal)>,
) -> Result<Vec<(Vec<Value>, Refusal)>, SinkError> {
    let mut places = refused.into_iter().peekable();
    let mut rows = Vec::new();
    let mut number = 0;
    let mut start = 0;

    while places.peek().is_some()
        && let Some(part) = output.part(number).await?
    {
        let values = part.values(input);
        let end = start + values.len() / input.len();
        while let Some((row, refusal)) = places.next_if(|(row, _)| *row < end) {
            rows.extend(values.chunks(input.len()).nth(row - start).map(|row| (row.to_vec(), refusal)));
        }
        number += 1;
        start = end;
    }
    Ok(rows)
}

/// Returns the refused rows that the table lacks, in order. A row is not among them if a later row with its `key` was
/// written, because it would overwrite that row.
pub(super) async fn missing(
    output: &mut Output<'_>,
    input: &[Column],
    key: &[String],
    refused: &[(usize, Refusal)],
) -> Result<StagedRows, SinkError> {
    let key: Vec<_> = key.iter().filter_map(|name| input.iter().position(|column| column.name == *name)).collect();
    let mut places = refused.iter().peekable();
    let mut by_key = HashMap::<Vec<Value>, Vec<(usize, Vec<Value>)>>::new();
    let mut number = 0;
    let mut index = 0;

    while let Some(part) = output.part(number).await? {
        for row in part.values(input).chunks(input.len()) {
            let values: Vec<_> = key.iter().map(|column| row[*column].clone()).collect();
            if places.next_if(|(place, _)| *place == index).is_some() {
                by_key.entry(values).or_default().push((index, row.to_vec()));
            } else if !key.is_empty() {
                by_key.remove(&values);
            }
            index += 1;
        }
        number += 1;
    }

    let mut rows: Vec<_> = by_key.into_values().flatten().collect();
    rows.sort_by_key(|(index, _)| *index);
    Ok(StagedRows::new(input, rows.into_iter().flat_map(|(_, row)| row).collect()))
}

#[cfg(test)]
mod tests {
    use squall::DataType;

    use super::*;

    #[tokio::test]
    async fn a_refused_row_is_missing_unless_a_later_row_has_replaced_it() {
        let input = ["id", "n"].map(|name| Column::new(name, DataType::Int));
        let staged = StagedRows::new(&input, [1, 10, 2, 20, 2, 21, 1, 11, 3, 30].map(Value::Int).into());
        let refused =
            [0, 2, 4].map(|index| (index, Refusal { reason: "refused".into(), can_wait: false, is_suspect: false }));

        for (key, expected) in [(vec!["id".to_owned()], vec![2, 21, 3, 30]), (vec![], vec![1, 10, 2, 21, 3, 30])] {
            let rows = missing(&mut Output::Whole(&staged), &input, &key, &refused).await.unwrap();
            assert_eq!(*rows.values(&input), Vec::from_iter(expected.into_iter().map(Value::Int)));
        }
    }
}
