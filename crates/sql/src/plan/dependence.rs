//! Finds the columns that the key of their table determines, so that a query can select them without grouping by them.

use super::nodes::{Kind, Plan, Strategy};

/// Returns `true` if `given` has the whole key of the table that `column` comes from.
///
/// Rows with equal values in `given` then agree in `column`. As in PostgreSQL, an equality in a join passes no key on.
pub(super) fn is_determined(plan: &Plan, column: usize, given: &[usize]) -> bool {
    match &plan.kind {
        Kind::Scan(_, schema) => {
            let mut keys = schema.unique_keys().chain(&schema.primary_key);
            keys.any(|key| !key.is_empty() && key.iter().all(|part| given.contains(part)))
        }
        Kind::Filter(input, _) | Kind::Clock(input, _) | Kind::Extend(input, ..) | Kind::Watermark(input) => {
            column < input.width() && is_determined(input, column, given)
        }
        Kind::Project(input, items) => {
            let origin = |column: &usize| items.get(*column)?.0.as_column();
            let given = Vec::from_iter(given.iter().filter_map(origin));
            origin(&column).is_some_and(|column| is_determined(input, column, &given))
        }
        Kind::Join(left, right, join) => match (column.checked_sub(left.width()), &join.strategy) {
            // These joins do not revise their earlier rows, so those can have several versions of one key's row.
            (_, Strategy::Current) | (Some(_), Strategy::Temporal { .. } | Strategy::Lookup) => false,
            (None, _) => is_determined(left, column, given),
            (Some(column), Strategy::Regular | Strategy::Interval { .. }) => {
                let given = Vec::from_iter(given.iter().filter_map(|it| it.checked_sub(left.width())));
                join.kind.has_pairs() && is_determined(right, column, &given)
            }
        },
        Kind::Table(..) | Kind::Values(..) | Kind::Union(_) | Kind::Aggregate(..) | Kind::Over(..) => false,
    }
}
