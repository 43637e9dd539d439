//! Views in the SDK.

use squall::{Runner, TopologyBuilder, Tuple, View, feeder};

#[derive(Tuple)]
struct Count {
    count: i64,
}

/// Runs three rows into a view, and returns the number that were acked.
fn run(view: View) -> Result<u64, String> {
    let (rows, spout) = feeder::<Count>(3);
    (0..3).for_each(|count| rows.feed(Count { count }).unwrap());
    rows.close();
    let mut topology = TopologyBuilder::new("t");
    topology.spout("counts", move || spout.clone());
    topology.view("latest", view, "counts");
    Runner::new(topology.build().unwrap()).without_signals().run().map_err(|error| error.to_string())?;
    Ok(rows.acked())
}

#[test]
fn a_view_acks_its_rows_and_must_fit_its_input() {
    assert_eq!(run(View::number("count")), Ok(3));
    let error = run(View::number("cuont")).unwrap_err();
    assert!(error.contains(r#"invalid view latest: its input has no field "cuont"; did you mean "count"?"#), "{error}");
}
