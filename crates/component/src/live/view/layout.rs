//! Selects the rows that a view keeps and shows.

use std::cmp::Ordering;

use squall_types::topology::Fields;
use squall_types::{Value, nearest};

use super::definition::{Kind, View};
use super::downsample::downsample;

/// A bar chart keeps this many labels, so that hidden bars can replace visible ones whose values fall.
const BAR_CANDIDATES: usize = 2_000;
/// The stored rows are compacted once there are this many more than twice the number to keep.
const SLACK: usize = 256;
/// The field in which an updating query gives each change its weight.
const WEIGHT: &str = "squall.weight";

/// A view's definition, resolved against its input. Positions other than `fields` refer to a stored row.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    kind: Kind,
    /// The input position of each stored value.
    pub fields: Vec<usize>,
    /// The names of the values that are shown. They come first in a stored row.
    pub columns: Vec<String>,
    /// Rows that are equal in these positions replace each other.
    key: Vec<usize>,
    /// The position of the value that ranks a row. Without one, or in a tie, the newer row ranks higher.
    rank: Option<usize>,
    window: Option<usize>,
    limit: usize,
    /// The positions of a line chart's values, if it downsamples the rows beyond its limit.
    downsampled: Option<Vec<usize>>,
    /// Identifies the meaning of the stored rows. Saved rows are restored only if it is unchanged.
    pub signature: String,
    /// The input field that holds each row's weight, if the input is a stream of changes.
    pub weight: Option<usize>,
}

impl Layout {
    /// Resolves a view, or describes why it does not fit the input.
    pub fn new(view: &View, input: &Fields) -> Result<Self, String> {
        if !(1..=View::MAX_ROWS).contains(&view.limit) {
            return Err(format!("the limit must be from 1 to {}", View::MAX_ROWS));
        }
        let mut layout = Self { kind: view.kind, limit: view.limit as usize, ..Self::default() };
        layout.weight = input.position(WEIGHT);
        let shown: Vec<&str> = match view.kind {
            Kind::Table if view.columns.is_empty() => {
                input.iter().filter(|field| *field != WEIGHT).take(View::MAX_FIELDS).collect()
            }
            Kind::Table => view.columns.iter().map(String::as_str).collect(),
            _ if view.y.is_empty() => Vec::new(),
            _ => view.x.iter().chain(&view.series).chain(&view.y).map(String::as_str).collect(),
        };
        if !(1..=View::MAX_FIELDS).contains(&shown.len()) {
            return Err(format!("it must show from 1 to {} fields", View::MAX_FIELDS));
        }
        layout.store_all(shown, input)?;
        layout.columns = layout.fields.iter().filter_map(|field| input.get(*field)).map(str::to_owned).collect();
        let (key, rank) = match view.kind {
            Kind::Line => (view.x.iter().chain(&view.series).collect(), view.x.as_ref()),
            Kind::Bar => (view.x.iter().collect(), view.y.first()),
            Kind::Table => (view.key.iter().collect(), None),
            Kind::Number => (Vec::new(), None),
        };
        layout.key = layout.store_all(key, input)?;
        layout.rank = layout.store_all(rank, input)?.pop();
        layout.window = layout.store_all(&view.window, input)?.pop();
        if view.kind == Kind::Number {
            layout.limit = 1;
        }
        if view.downsample {
            layout.downsampled = Some(layout.store_all(&view.y, input)?);
        }
        let names: Vec<_> = layout.fields.iter().map(|field| input.get(*field)).collect();
        layout.signature = serde_json::json!([view.kind, names]).to_string();
        Ok(layout)
    }

    /// Adds any missing fields to the stored row, and returns the positions of all the given fields.
    fn store_all(&mut self, names: impl IntoIterator<Item: AsRef<str>>, input: &Fields) -> Result<Vec<usize>, String> {
        let mut positions = Vec::new();
        for name in names {
            let name = name.as_ref();
            let field = input.position(name).ok_or_else(|| match nearest(name, input.iter()) {
                Some(near) => format!("its input has no field {name:?}; did you mean {near:?}?"),
                None => format!("its input has no field {name:?}"),
            })?;
            if !self.fields.contains(&field) {
                self.fields.push(field);
            }
            positions.extend(self.fields.iter().position(|stored| *stored == field));
        }
        Ok(positions)
    }

    /// Returns `true` if rows are displayed in the reverse of the order of [`visible`](Self::visible).
    pub fn shows_best_last(&self) -> bool {
        self.kind != Kind::Bar
    }

    /// Returns the shown values of the rows to display, highest rank first, and whether the limit left out others.
    pub fn visible<'v>(&self, values: &'v [Value]) -> (Vec<&'v [Value]>, bool) {
        let row = |index: usize| &values[index * self.fields.len()..][..self.columns.len()];
        let (rows, is_partial) = self.select(values, self.limit);
        (rows.into_iter().map(row).collect(), is_partial)
    }

    fn capacity(&self) -> usize {
        if self.kind == Kind::Bar { BAR_CANDIDATES } else { self.limit }
    }

    /// Drops the rows that are no longer needed, once enough have accumulated to amortize the work. Returns `true` if
    /// it also dropped rows that no other row replaces, so that the view is now incomplete.
    pub fn compact(&self, values: &mut Vec<Value>) -> bool {
        values.len() >= (2 * self.capacity() + SLACK) * self.fields.len() && self.retain(values, self.capacity())
    }

    /// Like [`compact`](Self::compact), but drops rows immediately, until the remaining ones take at most `max_bytes`.
    pub fn shrink(&self, values: &mut Vec<Value>, max_bytes: usize) -> bool {
        let mut is_partial = self.retain(values, self.capacity());
        while values.iter().map(Value::payload_bytes).sum::<usize>() > max_bytes {
            let rows = values.len() / self.fields.len();
            is_partial |= self.retain(values, rows * 3 / 4);
        }
        is_partial
    }

    /// Keeps up to `count` rows, in their order of arrival.
    fn retain(&self, values: &mut Vec<Value>, count: usize) -> bool {
        let (width, (mut kept, is_partial)) = (self.fields.len(), self.select(values, count));
        kept.sort_unstable();
        for (to, from) in kept.iter().enumerate() {
            (0..width).for_each(|value| values.swap(to * width + value, from * width + value));
        }
        values.truncate(kept.len() * width);
        // The next window starts complete again.
        is_partial && self.window.is_none()
    }

    /// Returns the indices of up to `count` rows, highest rank first, and whether there were more.
    fn select(&self, values: &[Value], count: usize) -> (Vec<usize>, bool) {
        let mut rows = self.ranked(values);
        let is_partial = rows.len() > count;
        if let Some(ys) = self.downsampled.as_ref().filter(|_| is_partial) {
            let ranked: Vec<_> = rows.iter().map(|row| &values[row * self.fields.len()..]).collect();
            rows = downsample(&ranked, self.key.get(1).copied(), ys, count).into_iter().map(|it| rows[it]).collect();
        }
        rows.truncate(count);
        (rows, is_partial)
    }

    /// Returns the indices of the rows that no other row has replaced, highest rank first.
    fn ranked(&self, values: &[Value]) -> Vec<usize> {
        let width = self.fields.len().max(1);
        let at = |row: usize, position: usize| &values[row * width + position];
        let mut rows: Vec<usize> = (0..values.len() / width).rev().collect();
        if let Some(window) = self.window {
            let latest = rows.iter().map(|row| at(*row, window)).max();
            rows.retain(|row| Some(at(*row, window)) == latest);
        }
        if !self.key.is_empty() {
            let key = |row: usize| self.key.iter().map(move |position| at(row, *position));
            rows.sort_unstable_by(|a, b| key(*a).cmp(key(*b)).then(b.cmp(a)));
            rows.dedup_by(|a, b| key(*a).eq(key(*b)));
        }
        let rank = |a: usize, b: usize| self.rank.map_or(Ordering::Equal, |rank| compare(at(a, rank), at(b, rank)));
        rows.sort_unstable_by(|a, b| rank(*b, *a).then(b.cmp(a)));
        rows
    }
}

/// Orders values like [`Value`] does, except that ints and floats compare by their numeric value.
fn compare(a: &Value, b: &Value) -> Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        _ => a.cmp(b),
    }
}

/// Removes one stored copy of each of the rows in `removed`, starting with the oldest.
pub(crate) fn remove_rows(values: &mut Vec<Value>, removed: &[Value], width: usize) {
    let mut counts = std::collections::BTreeMap::<_, usize>::new();
    removed.chunks(width).for_each(|row| *counts.entry(row).or_default() += 1);
    let is_kept = |row: &&[Value]| counts.get_mut(*row).filter(|count| **count > 0).map(|count| *count -= 1).is_none();
    *values = values.chunks(width).filter(is_kept).flatten().cloned().collect();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn layout(view: &View) -> Result<Layout, String> {
        Layout::new(view, &Fields::new(["at", "label", "count"]))
    }

    /// Returns the visible rows, highest rank first, and the most rows that were stored.
    fn run(view: &View, rows: &[[i64; 3]], compacts: bool) -> (Vec<Vec<i64>>, usize) {
        let (layout, mut values, mut most) = (layout(view).unwrap(), Vec::new(), 0);
        for row in rows {
            values.extend(layout.fields.iter().map(|field| Value::Int(row[*field])));
            if compacts {
                layout.compact(&mut values);
            }
            most = most.max(values.len() / layout.fields.len());
        }
        let numbers = |row: &[Value]| row.iter().map(|value| value.as_i64().unwrap()).collect();
        (layout.visible(&values).0.into_iter().map(numbers).collect(), most)
    }

    #[test]
    fn each_kind_of_view_selects_its_rows() {
        let shown = |view: View| run(&view, &[[1, 7, 50], [2, 7, 10], [2, 8, 30], [2, 7, 20], [1, 9, 40]], true).0;
        assert_eq!(shown(View::bar("label", "count")), [[9, 40], [8, 30], [7, 20]]);
        assert_eq!(shown(View::bar("label", "count").window("at")), [[8, 30], [7, 20]]);
        assert_eq!(shown(View::line("at", ["count"])), [[2, 20], [1, 40]]);
        assert_eq!(shown(View::line("at", ["count"]).series("label").limit(2)), [[2, 7, 20], [2, 8, 30]]);
        assert_eq!(shown(View::table().limit(2)), [[1, 9, 40], [2, 7, 20]]);
        assert_eq!(shown(View::table().columns(["count"]).key(["label"])), [[40], [20], [30]]);
        assert_eq!(shown(View::number("count").limit(9)), [[40]]);
    }

    #[test]
    fn a_downsampled_line_chart_keeps_its_range_peaks_and_newest_rows() {
        let value = |at: i64| [(777, 1_000), (12_346, -1_000)].iter().find(|it| it.0 == at).map_or(at % 7, |it| it.1);
        let rows: Vec<_> = (0..30_000).map(|at| [at, at % 2, value(at)]).collect();
        let view = View::line("at", ["count"]).series("label");
        assert_eq!(run(&view, &rows[..1_891], true).0.len(), 1_891);
        let (shown, most) = run(&view, &rows, true);
        assert!((1_000..=2_000).contains(&shown.len()) && most <= 4_000 + SLACK, "{} of {most}", shown.len());
        assert!(shown[..500].iter().map(|row| row[0]).eq((29_500..30_000).rev()));
        assert!([[0, 0, 0], [777, 1, 1_000], [12_346, 0, -1_000]].iter().all(|row| shown.contains(&row.to_vec())));
        assert!(shown.windows(2).all(|pair| (1..=256).contains(&(pair[0][0] - pair[1][0]))), "the points are spread");
    }

    #[test]
    fn more_lines_than_points_stay_within_the_limit() {
        let rows: Vec<_> = (0..5_000).map(|row| [row % 2, row, 1]).collect();
        assert_eq!(run(&View::line("at", ["count"]).series("label"), &rows, true).0.len(), 2_000);
    }

    #[test]
    fn shrinking_keeps_the_newest_rows_that_fit() {
        let (layout, text) = (layout(&View::table().columns(["label"])).unwrap(), |row| format!("{row:0100}").into());
        let mut values: Vec<Value> = (0..50).map(text).collect();
        assert!(!layout.shrink(&mut values, 1 << 20) && values.len() == 50);
        assert!(layout.shrink(&mut values, 2_000));
        assert!((10..=20).contains(&values.len()) && values.last() == Some(&text(49)));
    }

    #[test]
    fn a_removal_takes_one_copy_of_its_row() {
        let mut values = [1, 2, 3, 4, 1, 2].map(Value::Int).to_vec();
        remove_rows(&mut values, &[1, 2, 9, 9].map(Value::Int), 2);
        assert_eq!(values, [3, 4, 1, 2].map(Value::Int));
        assert_eq!(Layout::new(&View::table(), &Fields::new(["a", WEIGHT])).unwrap().columns, ["a"]);
    }

    #[test]
    fn a_view_that_does_not_fit_is_refused_with_the_reason() {
        let error = |view: View| layout(&view).unwrap_err();
        assert_eq!(error(View::number("cuont")), r#"its input has no field "cuont"; did you mean "count"?"#);
        assert_eq!(error(View::table().limit(0)), "the limit must be from 1 to 2000");
        assert_eq!(error(View::line("at", [""; 0])), "it must show from 1 to 32 fields");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn compaction_bounds_memory_and_changes_nothing_visible(
            rows in proptest::collection::vec([0_i64..40, 0_i64..8, 0_i64..100], 5_000),
        ) {
            let line = View::line("at", ["count"]).series("label");
            let bar = View::bar("label", "count");
            for view in [line, bar.clone(), bar.window("at"), View::table(), View::table().key(["label", "at"])] {
                let view = view.limit(5);
                let (shown, most) = run(&view, &rows, true);
                prop_assert_eq!(shown, run(&view, &rows, false).0);
                prop_assert!(most <= 2 * BAR_CANDIDATES + SLACK);
            }
        }
    }
}
