//! The earlier rows that a reset reads again or loses, and the resets that refusals suggest.

use squall_control::edit::{Choices, UnsafeEdit, review, review_rollback};

use super::facts::{FILE, HTTP, MQTT, reading, released};
use super::starts::{GROUP, KAFKA, LATEST, NATS, REDIS};
use super::{CDC, Version};

const READS_AGAIN: &str = "`sales` reads the input that still exists";
const LEAVES_OUT: &str = "the rows that `sales` has already read";

fn moved(text: &str) -> String {
    text.replace("'first'", "'second'")
}

/// Returns the refusal of a rebuild. `ttl` prevents one even if the source can be replayed.
fn refused_rebuild(source: &str) -> UnsafeEdit {
    let plan = Version::of(&reading(source).replace("[bolt.totals]", "[bolt.totals]\nttl = '1h'")).plan;
    review(&plan, &plan, Choices { rebuild: true, ..Choices::default() }).unwrap_err()
}

#[track_caller]
fn assert_reset_warns(old: &Version, text: &str, component: &str, expected: &str) {
    let warnings = old.edit(text, &[component]).0.warnings();
    assert!(warnings.iter().any(|warning| warning.contains(expected)), "{warnings:?}");
}

#[test]
fn a_reset_needs_a_position_that_no_version_has_used() {
    for source in [GROUP, REDIS, NATS] {
        let text = reading(source);
        let is_refused = |old: &Version, text: &str| {
            let outcome = old.review(text, &["sales"]);
            matches!(outcome, Err(UnsafeEdit::KeptPosition { value, .. }) if value == "first")
        };

        let first = Version::of(&text);
        assert!(is_refused(&first, &text), "{source}");
        assert_reset_warns(&first, &moved(&text), "sales", READS_AGAIN);

        let (_, second) = first.edit(&moved(&text), &["sales"]);
        let (_, third) = second.edit(&moved(&text).replace("least = 0", "least = 1"), &[]);
        assert!(is_refused(&second, &text) && is_refused(&third, &text), "{source}");

        let late = reading(&format!("{source}\n{LATEST}"));
        assert!(is_refused(&Version::of(&late), &late) && is_refused(&Version::of(&late), &text), "{source}");
        assert_reset_warns(&first, &moved(&late), "sales", LEAVES_OUT);
    }
}

#[test]
fn a_position_belongs_to_the_topics_that_were_read() {
    let old = Version::of(&reading(GROUP));
    let with_topic = |topic| reading(&GROUP.replace("topic = 'sales'", &format!("topic = '{topic}'")));

    assert_reset_warns(&old, &with_topic("refunds"), "sales", READS_AGAIN);
    assert!(matches!(old.review(&with_topic("^sal.*"), &["sales"]), Err(UnsafeEdit::KeptPosition { .. })));
}

#[test]
fn a_position_of_a_released_plan_is_found() {
    let text = reading(REDIS);
    let reset = Choices { reset: &["sales".to_owned()], ..Choices::default() };

    let refusal = review(&released(&text), &Version::of(&text).plan, reset).unwrap_err();
    assert!(matches!(refusal, UnsafeEdit::KeptPosition { .. }), "{refusal}");
}

#[test]
fn a_preview_says_whether_the_earlier_rows_come_again() {
    let slot = CDC.replace("table = \"sales\"", "table = 'sales'\nslot = 'first'");

    for (text, component, expected) in [
        (reading(FILE), "sales", READS_AGAIN),
        (reading(KAFKA), "sales", READS_AGAIN),
        (slot, "sales", READS_AGAIN),
        (reading(&format!("{KAFKA}\n{LATEST}")), "sales", LEAVES_OUT),
        (reading(MQTT), "sales", LEAVES_OUT),
        (reading(HTTP), "sales", LEAVES_OUT),
        (reading(FILE), "totals", LEAVES_OUT),
        (reading(REDIS), "totals", LEAVES_OUT),
    ] {
        assert_reset_warns(&Version::of(&text), &text, component, expected);
    }
}

#[test]
fn a_refused_rebuild_names_the_steps_of_a_reset_and_its_loss() {
    let late = format!("{REDIS}\n{LATEST}");

    for (source, edits, effect) in [
        (REDIS, "give `sales` a new `group`; then", "the input that still exists"),
        (GROUP, "give `sales` a new `group`; then", "the input that still exists"),
        (NATS, "give `sales` a new `consumer`; then", "the input that still exists"),
        (&late, "a new `group` and `sales` an earlier start; then", "the input that still exists"),
        (KAFKA, "--rebuild, and run the new file", "the input that still exists"),
        (MQTT, "--rebuild, and run the new file", LEAVES_OUT),
        (HTTP, "--rebuild, and run the new file", LEAVES_OUT),
    ] {
        let step = refused_rebuild(source).next_step();
        assert!(step.contains(edits) && step.ends_with(effect), "{step}");
        assert!(step.contains("empty the target of `out`, and pass --reset sales, which"), "{step}");
    }
}

#[test]
fn a_refused_edit_suggests_the_sources_if_they_can_replace_a_rebuild() {
    let step = |old: &str| {
        let new = old.replace("bolt.totals", "bolt.sums").replace("input = \"totals\"", "input = 'sums'");
        Version::of(old).review(&new.replace("sum(cents)", "max(cents)"), &[]).err().unwrap().next_step()
    };

    // `ttl` prevents a rebuild.
    let redis = step(&reading(REDIS).replace("[bolt.totals]", "[bolt.totals]\nttl = '1h'"));
    assert!(redis.contains("a new `group`") && redis.contains("--reset sales, which computes the results"), "{redis}");

    for source in [KAFKA, REDIS, NATS, HTTP] {
        let step = step(&reading(source));
        assert!(step.contains(&format!("--reset sums, which leaves out {LEAVES_OUT}")), "{step}");
    }
}

#[test]
fn a_stream_can_be_rebuilt_but_a_subscription_cannot() {
    let core_nats = "type = 'nats'\nservers = 'a:4222'\nsubject = 'sales'";

    for (source, has_history) in [(REDIS, true), (NATS, true), (core_nats, false), (MQTT, false)] {
        let plan = Version::of(&reading(source)).plan;
        let outcome = review(&plan, &plan, Choices { rebuild: true, ..Choices::default() });
        assert_eq!(outcome.is_ok(), has_history, "{source}");
    }
}

#[test]
fn a_rollback_crosses_a_reset_only_if_it_reads_all_rows_again() {
    let rollback = |source: &str, component: &str| {
        let text = reading(source).split("[sink").next().unwrap().to_owned() + "[result.totals]";
        let old = Version::of(&text);
        let new_text = if component == "sales" { moved(&text) } else { text };
        review_rollback(&old.edit(&new_text, &[component]).1.plan, &old.plan)
    };

    assert_eq!(rollback(KAFKA, "sales"), Ok(()));
    for (source, component) in [(KAFKA, "totals"), (GROUP, "sales"), (REDIS, "sales"), (HTTP, "sales")] {
        assert!(matches!(rollback(source, component), Err(UnsafeEdit::WasReset { .. })), "{source} {component}");
    }
}
