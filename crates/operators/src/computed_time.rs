//! Computes, from a source's row, the event times that later queries extract from it.
//!
//! The source does this itself because only it knows a row's split, and whether that split is idle.

use std::time::Duration;

use squall::{EventTime, Timestamp, Value};
use squall_sql::Query;
use squall_sql::physical::{Item, MAX_FAN_OUT, Operator, Step};

/// The part of a query that extracts times. It has no filters, so that time advances even if they drop most rows.
struct Extraction {
    lists: Vec<squall_sql::Expr>,
    items: Vec<Item>,
}

/// Returns the event time of a source whose rows pass through `queries` in order. `column` is a column of the last.
///
/// Returns `None` if a query does more than select, filter and unnest the rows of one stream.
pub fn computed_event_time(queries: &[&Query], column: usize, max_delay: Duration) -> Option<EventTime> {
    let mut chain = queries.iter().map(|query| extraction(query)).collect::<Option<Vec<_>>>()?;
    let last = chain.last_mut()?;
    last.items = vec![last.items.get(column)?.clone()];
    Some(EventTime::computed(max_delay, move |row, each| extract(&chain, 0, row, &mut { MAX_FAN_OUT }, each)))
}

fn extraction(query: &Query) -> Option<Extraction> {
    let [node] = query.lowered().nodes.as_slice() else { return None };
    let list = |step: &Step| match step {
        Step::Filter(_) => Some(None),
        Step::Unnest(list) => Some(Some(list.clone())),
        _ => None,
    };
    let lists = node.transform.steps.iter().map(list).collect::<Option<Vec<_>>>()?.into_iter().flatten().collect();
    (matches!(node.operator, Operator::Map) && node.output.is_append())
        .then(|| Extraction { lists, items: node.transform.items.clone() })
}

/// Continues with the list number `list` of the first query. Errors are ignored, because the query reports them.
fn extract(chain: &[Extraction], list: usize, row: &[Value], budget: &mut usize, each: &mut dyn FnMut(Timestamp)) {
    let [query, rest @ ..] = chain else { return };
    let value = |item: &Item| item.eval(row).unwrap_or_default();
    match query.lists.get(list).map(|list| list.eval(row)) {
        Some(Ok(Value::List(elements))) => {
            let mut row = row.to_vec();
            for element in elements.iter() {
                let Some(left) = budget.checked_sub(1) else { return };
                *budget = left;
                row.push(element.clone());
                extract(chain, list + 1, &row, budget, each);
                row.pop();
            }
        }
        Some(_) => {}
        None if rest.is_empty() => query.items.iter().filter_map(|item| value(item).as_timestamp()).for_each(each),
        None => extract(rest, 0, &query.items.iter().map(value).collect::<Vec<_>>(), budget, each),
    }
}
