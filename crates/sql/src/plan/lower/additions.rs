//! Lists the layouts that a stage had before an update added aggregates or columns to its query.
//!
//! Stored state records only a hash of its layout, so the new stage names every hash that it can continue from.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::Catalog;
use crate::plan::stage::{Aggregate, Operator, Stage};

/// The most earlier layouts of a stage. Those with the fewest additions come first.
const MAX_LAYOUTS: usize = 64;

/// Returns the sets of positions among `count` that an update may have added. `may_precede(new, old)` tells whether a new
/// item may stand before an old one.
pub(super) fn added_sets(count: usize, may_precede: impl Fn(usize, usize) -> bool) -> Vec<Vec<usize>> {
    let (mut sets, mut next) = (vec![Vec::new()], 0);
    while next < sets.len() && sets.len() <= MAX_LAYOUTS {
        let set: Vec<usize> = sets[next].clone();
        let fits = |new: &usize| (new + 1..count).all(|old| set.contains(&old) || may_precede(*new, old));
        let earlier = (0..set.first().copied().unwrap_or(count)).rev().filter(fits);
        sets.extend(earlier.map(|new| [&[new], set.as_slice()].concat()));
        next += 1;
    }
    sets.into_iter().skip(1).take(MAX_LAYOUTS).collect()
}

/// Returns the sets of aggregates that may be new. A stored accumulator goes to the first free aggregate of its kind, so a
/// new one must follow the old ones of that kind.
pub(super) fn added_aggregates(aggregates: &[Aggregate]) -> Vec<Vec<usize>> {
    let starts: Vec<_> = aggregates.iter().map(Aggregate::start).collect();
    added_sets(starts.len(), |new, old| !starts[new].is_like(&starts[old]))
}

/// Returns the texts that are not at the positions `added`, and a list of the labels that are.
pub(super) fn partition(texts: &[&str], labels: &[&str], added: &[usize]) -> (Vec<String>, String) {
    let kept = texts.iter().enumerate().filter(|(at, _)| !added.contains(at)).map(|(_, text)| (*text).to_owned());
    (kept.collect(), Vec::from_iter(added.iter().map(|at| labels[*at])).join(", "))
}

/// Completes the layout of an interval join with the input columns that the query uses. The join stores whole rows, in
/// which a source may have left the other columns null.
pub(in crate::plan) fn describe_join(stage: &mut Stage, used: &BTreeMap<String, BTreeSet<usize>>, catalog: &Catalog) {
    let Operator::Join(join) = &stage.operator else { return };
    // A null in a stored row would change which rows match.
    let mut tested: String = join.conditions.iter().map(ToString::to_string).collect();
    tested.extend(stage.transform.steps.iter().map(|step| step.describe(&stage.transform.input)));
    let tested = tested.to_lowercase();
    let column = |stream: &String, column: usize| {
        let name = &catalog.streams.get(stream)?.columns.get(column)?.name;
        (!tested.contains(&name.to_lowercase())).then(|| (stream.clone(), column, format!("{stream}.{name}")))
    };
    let optional: Vec<_> =
        used.iter().flat_map(|(stream, columns)| columns.iter().filter_map(|at| column(stream, *at))).collect();
    let layout = |used: &BTreeMap<String, BTreeSet<usize>>| {
        format!("{} using {:?}", stage.layout, Vec::from_iter(used.values()))
    };
    let earlier = |added: Vec<usize>| {
        let mut used = used.clone();
        for (stream, column, _) in added.iter().map(|at| &optional[*at]) {
            used.entry(stream.clone()).or_default().remove(column);
        }
        (layout(&used), Vec::from_iter(added.iter().map(|at| optional[*at].2.as_str())).join(", "))
    };
    let earlier_layouts = added_sets(optional.len(), |_, _| true).into_iter().map(earlier).collect();
    (stage.layout, stage.earlier_layouts) = (layout(used), earlier_layouts);
}
