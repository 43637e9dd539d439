//! Finds the keys of a stored result whose rows can meet a query's conditions.
//!
//! The result may have too many keys, but never too few. The query still tests each row that it reads.

use std::collections::BTreeMap;
use std::fmt;

use sqlparser::ast::{self, BinaryOperator};
use squall_types::result::Layout;
use squall_types::{DataType, Value};

use super::clauses::unparenthesized;
use crate::Expr;
use crate::front::build;

/// The most alternatives that a condition may have. A longer list is answered by a scan.
const MAX_REGIONS: usize = 65_536;
/// A range of at most this many ints is looked up key by key. That costs less than a visit to each key group.
const MAX_COUNTED_KEYS: u64 = 1_024;

/// The least and the greatest value of a column. Both are inclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// The least value, if there is one.
    pub low: Option<Value>,
    /// The greatest value, if there is one.
    pub high: Option<Value>,
}

impl Bounds {
    fn at(value: Value) -> Self {
        Self { low: Some(value.clone()), high: Some(value) }
    }

    fn point(&self) -> Option<&Value> {
        self.low.as_ref().filter(|_| self.low == self.high)
    }

    /// Returns `None` if no value is within both.
    pub(super) fn intersection(&self, other: &Self) -> Option<Self> {
        let low = self.low.iter().chain(&other.low).max().cloned();
        let high = self.high.iter().chain(&other.high).min().cloned();
        let is_empty = low.as_ref().zip(high.as_ref()).is_some_and(|(low, high)| low > high);
        (!is_empty).then_some(Self { low, high })
    }

    /// Returns bounds that contain both.
    fn hull(&self, other: &Self) -> Self {
        let low = self.low.as_ref().zip(other.low.as_ref()).map(|(a, b)| a.min(b).clone());
        let high = self.high.as_ref().zip(other.high.as_ref()).map(|(a, b)| a.max(b).clone());
        Self { low, high }
    }

    /// Returns the ints within the bounds, if they are few.
    fn few_ints(&self) -> Option<impl Iterator<Item = Value> + use<>> {
        let low = self.low.as_ref()?.as_i64()?;
        let high = self.high.as_ref()?.as_i64()?;
        (low.abs_diff(high) < MAX_COUNTED_KEYS).then(|| (low..=high).map(Value::Int))
    }
}

/// The rows that are read from a stored result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// All rows.
    All,
    /// The rows of distinct keys, each within bounds of the result's `order`.
    Keys(Vec<(Vec<Value>, Bounds)>),
    /// The rows of the keys that begin with a prefix, and whose next value is within bounds. Ranges can overlap.
    Ranges(Vec<(Vec<Value>, Bounds)>),
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all rows"),
            Self::Keys(keys) if keys.len() == 1 => f.write_str("1 key"),
            Self::Keys(keys) => write!(f, "{} keys", keys.len()),
            Self::Ranges(ranges) if ranges.len() == 1 => f.write_str("1 range of keys"),
            Self::Ranges(ranges) => write!(f, "{} ranges of keys", ranges.len()),
        }
    }
}

/// The bounds of each column of the key, followed by those of the `order`.
type Region = Vec<Bounds>;

/// The places in a result at which a row can meet some conditions.
pub(super) struct Regions {
    key_width: usize,
    /// `None` if it can be anywhere.
    regions: Option<Vec<Region>>,
}

impl Regions {
    pub fn of<'a>(conditions: impl IntoIterator<Item = &'a Expr>, layout: &Layout) -> Self {
        let mut regions = None;
        for condition in conditions {
            let finder = Finder { condition, layout };
            regions = both(regions, condition.syntax().and_then(|syntax| finder.regions(syntax)));
        }
        Self { key_width: layout.key.len(), regions }
    }

    /// Like [`of`](Self::of), for some parts of one condition that must all hold. It stops at the first that has no bounds.
    pub fn of_parts<'a>(parts: impl Iterator<Item = &'a ast::Expr>, condition: &Expr, layout: &Layout) -> Self {
        let finder = Finder { condition, layout };
        let regions = parts.map_while(|part| finder.regions(part)).map(Some).fold(None, both);
        Self { key_width: layout.key.len(), regions }
    }

    /// Returns the alternative bounds of the key's columns, or `None` if a row can be anywhere.
    pub fn into_bounds(self) -> Option<Vec<Vec<Bounds>>> {
        self.regions
    }

    /// Returns the only value that a column of the key can have.
    pub fn constant(&self, part: usize) -> Option<&Value> {
        let (first, others) = self.regions.as_ref()?.split_first()?;
        first[part].point().filter(|_| others.iter().all(|region| region[part] == first[part]))
    }

    pub fn access(&self) -> Access {
        let Some(regions) = &self.regions else { return Access::All };
        let mut keys = BTreeMap::<Vec<Value>, Bounds>::new();
        let mut ranges = Vec::new();

        for region in regions {
            let order = &region[self.key_width];
            let has_room = keys.len() < MAX_REGIONS;
            let mut add_key = |key| {
                keys.entry(key).and_modify(|known| *known = known.hull(order)).or_insert_with(|| order.clone());
            };

            let prefix = Vec::from_iter(region[..self.key_width].iter().map_while(Bounds::point).cloned());
            let next = &region[prefix.len()];
            if prefix.len() == self.key_width {
                add_key(prefix);
            } else if let Some(ints) = next.few_ints().filter(|_| has_room && prefix.len() + 1 == self.key_width) {
                for int in ints {
                    add_key([&prefix[..], &[int]].concat());
                }
            } else if prefix.is_empty() && *next == Bounds::default() {
                return Access::All;
            } else {
                ranges.push((prefix, next.clone()));
            }
        }

        if ranges.is_empty() {
            return Access::Keys(keys.into_iter().collect());
        }
        ranges.extend(keys.into_keys().map(|key| (key, Bounds::default())));
        Access::Ranges(ranges)
    }
}

/// Returns regions that contain the rows which are in both lists.
fn both(a: Option<Vec<Region>>, b: Option<Vec<Region>>) -> Option<Vec<Region>> {
    let (a, b) = match (a, b) {
        (Some(a), Some(b)) => (a, b),
        (a, b) => return a.or(b),
    };
    if a.len().saturating_mul(b.len()) > MAX_REGIONS {
        return Some(a);
    }

    let mut regions = Vec::new();
    for one in &a {
        for other in &b {
            regions.extend(one.iter().zip(other).map(|(a, b)| a.intersection(b)).collect::<Option<Region>>());
        }
    }
    Some(regions)
}

/// Returns the regions of all alternatives, unless one of them has no bounds.
fn any(alternatives: impl IntoIterator<Item = Option<Vec<Region>>>) -> Option<Vec<Region>> {
    let mut regions = Vec::new();
    for alternative in alternatives {
        regions.extend(alternative?);
        if regions.len() > MAX_REGIONS {
            return None;
        }
    }
    Some(regions)
}

/// Returns `true` if values are stored in the order in which SQL compares them.
fn is_ordered(data_type: DataType) -> bool {
    matches!(data_type, DataType::Int | DataType::Text | DataType::Timestamp | DataType::Date)
}

/// Returns `true` if values that SQL finds equal are stored alike.
fn has_one_form(data_type: DataType) -> bool {
    is_ordered(data_type) || data_type.is_decimal() || matches!(data_type, DataType::Bool | DataType::Bytes)
}

fn is_instant(expr: &Expr) -> bool {
    expr.data_type() == DataType::Timestamp && !expr.is_local()
}

/// A column by which rows are stored.
#[derive(Clone, Copy)]
struct Part {
    /// Its position in a [`Region`].
    index: usize,
    data_type: DataType,
    /// Whether it has timestamps without a zone.
    is_local: bool,
}

/// Examines the parts of one condition. Its methods return `None` if a row can meet a part anywhere.
struct Finder<'a> {
    condition: &'a Expr,
    layout: &'a Layout,
}

impl Finder<'_> {
    fn regions(&self, syntax: &ast::Expr) -> Option<Vec<Region>> {
        match unparenthesized(syntax) {
            ast::Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                both(self.regions(left), self.regions(right))
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::Or, right } => {
                any([left, right].map(|side| self.regions(side)))
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                self.equal(left, right).or_else(|| self.equal(right, left))
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::Lt | BinaryOperator::LtEq, right } => {
                self.at_most(left, right)
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::Gt | BinaryOperator::GtEq, right } => {
                self.at_most(right, left)
            }
            // The three operands get one type, which is the column's only if both bounds fit that.
            ast::Expr::Between { expr, negated: false, low, high } => {
                both(Some(self.at_most(low, expr)?), Some(self.at_most(expr, high)?))
            }
            ast::Expr::In { expr, target: ast::InTarget::List(list), negated: false, .. } => {
                any(list.iter().map(|item| self.equal(expr, item)))
            }
            ast::Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } => self.in_list(left, right),
            ast::Expr::Like { negated: false, any: false, expr, pattern, escape_char: None } => {
                self.like(expr, pattern)
            }
            _ => None,
        }
    }

    fn equal(&self, column: &ast::Expr, value: &ast::Expr) -> Option<Vec<Region>> {
        if let (ast::Expr::Tuple(columns), ast::Expr::Tuple(values)) = (unparenthesized(column), unparenthesized(value))
        {
            return columns.iter().zip(values).map(|(column, value)| self.equal(column, value)).reduce(both)?;
        }

        let part = self.part(column).filter(|part| has_one_form(part.data_type))?;
        Some(self.within(part, Bounds::at(self.constant(value, part)?)))
    }

    fn at_most(&self, less: &ast::Expr, greater: &ast::Expr) -> Option<Vec<Region>> {
        let ordered = |column| self.part(column).filter(|part| is_ordered(part.data_type));

        if let Some(part) = ordered(less) {
            let high = self.constant(greater, part)?;
            return Some(self.within(part, Bounds { low: None, high: Some(high) }));
        }
        let part = ordered(greater)?;
        Some(self.within(part, Bounds { low: Some(self.constant(less, part)?), high: None }))
    }

    fn in_list(&self, column: &ast::Expr, list: &ast::Expr) -> Option<Vec<Region>> {
        let part = self.part(column).filter(|part| has_one_form(part.data_type) && !part.is_local)?;
        let list = self.constant(list, Part { data_type: DataType::list_of(part.data_type)?, ..part })?;

        let items = if list.is_null() { &[] } else { list.as_list()? };
        any(items.iter().map(|item| Some(self.within(part, Bounds::at(item.clone())))))
    }

    fn like(&self, column: &ast::Expr, pattern: &ast::Expr) -> Option<Vec<Region>> {
        let part = self.part(column).filter(|part| part.data_type == DataType::Text)?;
        let pattern = self.constant(pattern, part)?;
        let prefix = pattern.as_str()?.split(['%', '_', '\\']).next()?;

        let mut above = prefix.to_owned();
        let last = above.pop()?;
        let high = (last..=char::MAX).nth(1).map(|next| format!("{above}{next}").into());
        Some(self.within(part, Bounds { low: Some(prefix.into()), high }))
    }

    fn part(&self, syntax: &ast::Expr) -> Option<Part> {
        let column = self.condition.column_of(unparenthesized(syntax))?;
        let Layout { columns, key, order, identity, .. } = self.layout;

        let order = order.filter(|order| identity.get(key.len()) == Some(order));
        let index = key.iter().chain(&order).position(|own| *own == column)?;
        let data_type = columns[column].data_type;

        let is_local = data_type == DataType::Timestamp && self.condition.part(syntax, None)?.is_local();

        // A scale would round the constant.
        Some(Part { index, data_type: if data_type.is_decimal() { DataType::Numeric } else { data_type }, is_local })
    }

    /// Returns the value with which a column is compared, unless the comparison converts the column instead.
    fn constant(&self, syntax: &ast::Expr, Part { data_type, is_local, .. }: Part) -> Option<Value> {
        if is_local && self.condition.part(syntax, None).is_none_or(|it| is_instant(&it)) {
            return None;
        }

        // Like a comparison, a cast applies the session's zone.
        let zone = if is_local { ast::TimezoneInfo::WithoutTimeZone } else { ast::TimezoneInfo::WithTimeZone };
        let time = ast::DataType::Timestamp(None, zone);
        let converted = match data_type {
            DataType::Timestamp => build::cast(syntax.clone(), time),
            _ if data_type.item() == Some(DataType::Timestamp) => {
                let list = ast::ArrayElemTypeDef::SquareBracket(Box::new(time), None);
                build::cast(syntax.clone(), ast::DataType::Array(list))
            }
            _ => syntax.clone(),
        };

        let value = self.condition.part(&converted, Some(data_type))?;
        let is_constant = value.columns().is_empty() && value.user_functions().next().is_none();
        is_constant.then(|| value.eval(&[]).ok())?
    }

    /// Returns the region of a comparison. One with NULL has none.
    fn within(&self, part: Part, bounds: Bounds) -> Vec<Region> {
        if bounds.low.iter().chain(&bounds.high).any(Value::is_null) {
            return Vec::new();
        }

        let mut region = vec![Bounds::default(); self.layout.key.len() + 1];
        region[part.index] = bounds;
        vec![region]
    }
}
