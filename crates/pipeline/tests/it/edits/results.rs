//! Edits of pipelines that have results.

use super::{LOG, Version};

const RECENT: &str = "[result.recent]\ninput = 'sales'\nkey = 'shop'\nkeep = '1h'\n";

#[test]
fn a_result_of_running_totals_needs_all_their_rows() {
    let old = Version::of(LOG);
    old.refuses(&format!("{LOG}[result.totals]"), "would start empty", &["totals"]);
    old.edit(&format!("{LOG}{RECENT}"), &[]);
}

#[test]
fn a_result_keeps_its_rows_only_in_the_same_layout() {
    let text = format!("{LOG}{RECENT}");
    let old = Version::of(&text);

    old.edit(&text.replace("'1h'", "'2h'"), &[]);
    old.refuses(&text.replace("key = 'shop'", "key = 'cents'"), "another `key`", &["recent"]);
    old.refuses(&format!("{text}order = 'cents'"), "another `key` or `order`", &["recent"]);
}

#[test]
fn a_view_over_state_without_its_result_gets_one_only_after_a_reset() {
    let script = "
        CREATE TABLE sales (shop text) WITH (connector = 'filesystem', path = 'sales.json', format = 'json');
        CREATE MATERIALIZED VIEW totals AS SELECT shop, count(*) AS n FROM sales GROUP BY shop;";
    let load = || squall_pipeline::Pipeline::parse("t.sql", script.as_bytes(), &[]).unwrap();

    assert_eq!(load().results(), ["totals"]);
    assert!(load().without_implied_results(&[]).results().is_empty());
    assert_eq!(load().without_implied_results(&["sales".to_owned()]).results(), ["totals"]);
}
