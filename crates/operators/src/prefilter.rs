//! The predicate with which a source drops rows before any query sees them.

use std::sync::Arc;

use squall::Value;
use squall_sql::Expr;

type Predicate = dyn Fn(&[Value]) -> bool + Send + Sync;

/// Returns a predicate that is `false` for the rows that all `filters` drop.
pub fn prefilter(filters: Vec<Expr>) -> Arc<Predicate> {
    // A row on which a filter fails must reach its bolt, which rejects it.
    Arc::new(move |row| filters.iter().any(|filter| !matches!(filter.test(row), Ok(false))))
}
