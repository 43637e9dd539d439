//! The decisions about a pipeline that reads and writes journals.

use std::collections::BTreeSet;

use squall_control::edit::{self, Choices, History, PLAN, Plan, Repeat, Review, UnsafeEdit};
use squall_types::topology::Topology;
use squall_types::topology::rebuild::Mode;

use crate::{Compiled, Submitted};

const TOTALS: &str = r#"name = "t"
spout.sales = { type = "journal", mount = "/a", journal = "sales", fields = { shop = "text", cents = "int" } }
bolt.totals.sql = "SELECT shop, sum(cents) AS total FROM sales GROUP BY shop"
sink.out = { type = "journal", input = "totals", mount = "/a", journal = "totals", key = ["shop"] }
"#;

fn compile(text: &str) -> Compiled {
    let files = &BTreeSet::new();
    let submitted = Submitted {
        text,
        params: &[],
        files,
        base_folder: None,
        sql_revision: None,
        omits_results: false,
        keeps_arrival_filters: false,
        keeps_at_least_once: false,
        own_keys: &BTreeSet::new(),
        reset: &[],
        results: &crate::OtherResults::default(),
    };
    submitted.compile(&[], false, 0).unwrap_or_else(|invalid| panic!("{invalid}"))
}

fn topology(text: &str) -> Topology {
    serde_json::from_value(compile(text).deployment.description).unwrap()
}

fn plan(text: &str) -> Plan {
    PLAN.get(&topology(text).config).unwrap()
}

fn review(old: &str, new: &str, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    edit::review(&plan(old), &plan(new), choices)
}

fn queue() -> String {
    TOTALS.replace("fields =", "is_queue = true, fields =")
}

#[test]
fn edits_follow_from_the_roles_and_the_targets() {
    let choices = Choices { from_now_on: true, ..Choices::default() };
    let edit = |old: &str, new: &str| review(TOTALS, &TOTALS.replace(old, new), choices);

    assert!(edit("/a", "/b").unwrap().has_same_options);
    assert_eq!(edit(r#"journal = "totals""#, "journal = 'copy'").unwrap().from_now_on, ["out"]);
    assert_eq!(edit(r#"["shop"]"#, "['shop', 'total']").unwrap().from_now_on, ["out"]);
    assert_eq!(edit("sink.out", "sink.sums").unwrap().renamed, [("out".to_owned(), "sums".to_owned())]);

    let refusal = edit(r#"journal = "sales""#, "journal = 'orders'").unwrap_err().to_string();
    assert!(refusal.contains("reads orders instead of sales"), "{refusal}");
    edit(r#"journal = "sales""#, "journal = 'orders', is_queue = true").unwrap();
}

#[test]
fn pruning_knows_the_target() {
    assert_eq!(Vec::from_iter(compile(TOTALS).targets), ["journal totals"]);
}

#[test]
fn a_rebuild_replays_the_source_and_reconciles_the_sink() {
    let choices = Choices { rebuild: true, delete_stale: true, ..Choices::default() };

    let rebuild = review(TOTALS, &TOTALS.replace("sum(cents)", "max(cents)"), choices).unwrap();
    let modes: Vec<_> = rebuild.plan().nodes.iter().map(|node| node.mode).collect();
    assert_eq!(modes, [Mode::Replay, Mode::Compute, Mode::Rewrite].map(Some));
    assert_eq!(rebuild.deletes_stale, ["out"]);

    let refusal = review(&queue(), &queue(), choices).unwrap_err().to_string();
    assert!(refusal.contains("cannot read its input again"), "{refusal}");
}

#[test]
fn a_restore_knows_what_is_lost_and_repeated() {
    assert_eq!(plan(TOTALS).nodes[0].facts.history, History::Rewinds);
    assert_eq!(plan(&queue()).nodes[0].facts.history, History::Acked);
    assert_eq!(plan(TOTALS).nodes[2].facts.repeat, Repeat::Replaces);

    assert_eq!(edit::held_after_restore(&topology(TOTALS), true), None);
    let held_back = edit::held_after_restore(&topology(&queue()), true).unwrap().to_string();
    assert!(held_back.contains("totals in `out`") && held_back.contains("`sales` cannot be read again"), "{held_back}");
}
