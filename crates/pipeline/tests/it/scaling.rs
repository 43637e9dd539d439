//! The section `[scaling]`.

use std::path::Path;

use squall_types::topology::Topology;

use crate::{invalid, valid, with_query};

const COUNT: &str =
    "SELECT k, window_start, count(*) AS c FROM TUMBLE(s, at, INTERVAL '1 minute') GROUP BY k, window_start";

fn submitted(sql: &str, section: &str) -> Topology {
    let pipeline = valid(&with_query(sql, &format!("[scaling]\n{section}")).replace("in.jsonl", "in/*.jsonl"), &[]);
    serde_json::from_value(pipeline.deploy(&[], Path::new("/data"), 7).unwrap().description).unwrap()
}

fn range<'a>(topology: &'a Topology, id: &str) -> Option<&'a str> {
    topology.components.iter().find(|it| it.id.as_str() == id).unwrap().config.get("squall.autoscale")?.as_str()
}

#[test]
fn ranges_and_durations_reach_the_description() {
    let topology = submitted(COUNT, "ranges = { q = '2..8' }\nwindow = '1m'");
    assert_eq!([range(&topology, "q"), range(&topology, "s"), range(&topology, "out")], [Some("2..8"), None, None]);
    assert_eq!(topology.config["squall.autoscale_window"], "60s");
    assert!(!topology.config.contains_key("squall.autoscale_shrink_after"));
}

#[test]
fn a_stateless_query_scales_with_the_component_that_it_is_chained_to() {
    let topology = submitted("SELECT n FROM s", "ranges = { s = '1..4' }");
    assert_eq!(
        [range(&topology, "s"), range(&topology, "q"), range(&topology, "out")],
        [Some("1..4"), Some("1..4"), None]
    );
}

#[test]
fn mistakes_are_reported() {
    for (section, message) in [
        ("ranges = { q = '8..1' }", "invalid range for `q`"),
        ("ranges = { qq = '1..2' }", "unknown component `qq`"),
        ("ranges = { out = '1..2' }", "remove its range"),
        ("window = '1s'", "`window` must be from 6s to 3600s"),
        ("q = '1..2'", "`q`"),
    ] {
        let error = invalid(&with_query(COUNT, &format!("[scaling]\n{section}")), &[]).to_string();
        assert!(error.contains(message), "{error}");
    }
}
