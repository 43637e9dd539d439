//! Edits of pipelines that have a `changes` bolt.

use squall_control::edit::{Choices, Review, UnsafeEdit, review};

use super::{CDC, LOG, Version, sink};

const CHANGES: &str = "[bolt.changed]\ntype = 'changes'\ninput = 'totals'\n\
                       [bolt.entered]\nsql = \"SELECT * FROM changed WHERE op = 'c'\"\n";
const HOOK: &str = "[sink.hook]\ntype = 'http'\nurl = 'http://localhost/'\ninput = 'entered'\n";

fn rebuild(old: &str, new: &str, reset: &[String]) -> Result<Review, UnsafeEdit> {
    review(&Version::of(old).plan, &Version::of(new).plan, Choices { rebuild: true, reset, ..Choices::default() })
}

#[test]
fn the_bolt_needs_all_changes_but_its_readers_can_start_later() {
    let text = format!("{CDC}{CHANGES}{HOOK}");
    Version::of(CDC).refuses(&text, "would start empty", &["sales"]);
    rebuild(CDC, &text, &[]).unwrap();

    let old = Version::of(&format!("{CDC}{CHANGES}"));
    let (_, new) = old.edit(&text, &[]);
    new.edit(&text.replace("op = 'c'", "op = 'd'"), &[]);
    new.edit(&text.replace("changed", "renamed"), &[]);
    assert!(new.edit(&text, &[]).0.is_unchanged);
}

#[test]
fn a_rebuild_that_would_miss_deletions_is_refused() {
    let upserting = sink("hook", "entered", "shop");

    for (base, hook) in [(CDC, HOOK), (LOG, HOOK), (CDC, &upserting)] {
        let old = format!("{base}{CHANGES}{hook}");
        let doubled = old.replace("sum(cents)", "sum(cents * 2)");

        for new in [&doubled, &old] {
            let refusal = rebuild(&old, new, &[]).unwrap_err().to_string();
            assert!(refusal.contains("`hook` has written a change log"), "{refusal}");
            rebuild(&old, new, &["hook".to_owned()]).unwrap();
        }
        rebuild(&old, &doubled.replace(hook, ""), &[]).unwrap();
    }
}

#[test]
fn a_rebuild_of_another_branch_leaves_the_changes_of_a_table_alone() {
    let old = format!("{CDC}{CHANGES}{HOOK}");
    rebuild(&old, &format!("{old}{}", sink("copy", "small", "id")), &[]).unwrap();
}

#[test]
fn a_rebuild_cannot_repeat_an_aggregate_of_changes() {
    let text = format!("{CDC}{CHANGES}[bolt.entries]\nsql = 'SELECT shop, count(*) AS n FROM entered GROUP BY shop'");
    let refusal = rebuild(&text, &text, &[]).unwrap_err().to_string();
    assert!(refusal.contains("`entries` uses the rows of a `changes` bolt"), "{refusal}");
}

#[test]
fn another_having_would_leave_rows_undeleted() {
    let base = LOG[..LOG.find("[sink.out]").unwrap()].replace("GROUP BY shop", "GROUP BY shop HAVING sum(cents) > 1");
    let text = format!("{base}{CHANGES}{HOOK}");
    Version::of(&text).refuses(&text.replace("> 1", "> 2"), "`hook` would keep rows", &["hook"]);
}
