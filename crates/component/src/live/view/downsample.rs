//! Downsamples the rows of a line chart, preserving its range and its peaks.

use squall_types::Value;

/// Enough doublings of the bucket width for one bucket to hold the whole range.
const DOUBLINGS: u32 = 14;

/// An older row, which may be left out.
struct Point<'r> {
    index: usize,
    x: f64,
    row: &'r [Value],
}

/// Returns the indices of at most `count` rows, in ascending order. `rows` descend by their first value, `x`.
///
/// The newest quarter of `count` is kept whole. Older rows fall into buckets of equal width, each of which keeps the
/// lowest and the highest value of each line. Widths are powers of two, so buckets merge as the range grows, and
/// downsampling the result again loses no peak.
pub(super) fn downsample(rows: &[&[Value]], series: Option<usize>, ys: &[usize], count: usize) -> Vec<usize> {
    let whole = (count / 4).min(rows.len());
    let mut points = points(rows, whole);
    let (Some(newest), Some(oldest)) = (points.first(), points.last()) else { return (0..whole).collect() };
    let (range, oldest) = (newest.x - oldest.x, oldest.index);
    let series = |point: &Point<'_>| series.map(|position| &rows[point.index][position]);
    points.sort_by(|a, b| series(a).cmp(&series(b)));
    let mut width = (range / count as f64).max(f64::MIN_POSITIVE).log2().floor().exp2();
    let mut kept = Vec::new();
    for _ in 0..DOUBLINGS {
        kept = (0..whole).chain([oldest]).collect();
        let bucket = |point: &Point<'_>| (point.x / width).floor();
        for points in points.chunk_by(|a, b| bucket(a).total_cmp(&bucket(b)).is_eq() && series(a) == series(b)) {
            kept.extend(ys.iter().flat_map(|y| extremes(points, *y)));
        }
        kept.sort_unstable();
        kept.dedup();
        if kept.len() <= count {
            break;
        }
        width *= 2.0;
    }
    // Even one bucket is too many if there are hundreds of lines.
    kept.truncate(count);
    kept
}

/// Returns the rows from index `first` on that a chart can draw. Text on the horizontal axis is spaced evenly.
fn points<'r>(rows: &[&'r [Value]], first: usize) -> Vec<Point<'r>> {
    let point = |(index, row): (usize, &&'r [Value])| {
        let x = match &row[0] {
            Value::Null => return None,
            Value::Timestamp(at) => at.micros() as f64,
            other => other.as_f64().unwrap_or((rows.len() - index) as f64),
        };
        x.is_finite().then_some(Point { index, x, row })
    };
    rows.iter().enumerate().skip(first).filter_map(point).collect()
}

/// Returns the indices of the rows with the lowest and the highest number at position `y`.
fn extremes(points: &[Point<'_>], y: usize) -> impl Iterator<Item = usize> + use<> {
    let values = points.iter().filter_map(|it| Some((it.row[y].as_f64().filter(|y| y.is_finite())?, it.index)));
    let order = |a: &(f64, usize), b: &(f64, usize)| a.0.total_cmp(&b.0);
    [values.clone().min_by(order), values.max_by(order)].into_iter().flatten().map(|(_, index)| index)
}
