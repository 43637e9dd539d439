//! The rebuilds that an edit gets without a flag.

use squall_control::edit::{Choices, Review, UnsafeEdit, review};
use squall_types::topology::rebuild::Difference;

use super::facts::{MQTT, reading};
use super::{CDC, LOG, Version, sink};

fn applied(old: &str, new: &str, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    review(&Version::of(old).plan, &Version::of(new).plan, Choices { starts_beside: true, ..choices })
}

/// Lists the mode of each node that takes part. The rebuild must run beside the old version.
#[track_caller]
fn modes(old: &str, new: &str) -> String {
    let review = applied(old, new, Choices::default()).unwrap_or_else(|refusal| panic!("{refusal}"));
    assert_eq!(review.plan().rebuild.has_shadow, review.rebuilds);

    let nodes = review.plan().nodes.iter();
    let mut modes = Vec::from_iter(nodes.filter_map(|it| Some(format!("{}={:?}", it.name, it.mode?))));
    modes.sort();
    modes.join(" ")
}

#[track_caller]
fn assert_refused(old: &str, new: &str, cause: &str, flags: &[&str]) {
    let refusal = applied(old, new, Choices::default()).unwrap_err();
    assert!(refusal.to_string().contains(cause), "{refusal}");

    for flag in flags {
        assert!(refusal.next_step().contains(flag), "{}", refusal.next_step());
    }
}

fn stricter(text: &str) -> String {
    text.replace("cents > $least", "cents > 5").replace("cents < 40", "cents < 20")
}

#[test]
fn an_edit_of_a_running_total_is_rebuilt_unless_it_is_from_now_on() {
    for edited in [stricter(LOG), LOG.replace("AS total", "AS total, count(*) AS n")] {
        assert_eq!(modes(LOG, &edited), "out=Rewrite sales=Replay totals=Compute");

        let review = applied(LOG, &edited, Choices { from_now_on: true, ..Choices::default() }).unwrap();
        assert!(!review.rebuilds);
        assert_eq!(review.from_now_on, ["out"]);
    }
}

#[test]
fn edits_over_appended_rows_apply_from_now_on() {
    let old = format!("{LOG}[bolt.big]\nsql = 'SELECT * FROM sales WHERE cents > 9'\n{}", sink("copy", "big", "shop"));
    assert_eq!(modes(&old, &old.replace("> 9", "> 8")), "");
    assert_eq!(modes(&old, &stricter(&old)), "out=Rewrite sales=Replay totals=Compute");
    assert_eq!(
        modes(&old, &stricter(&old).replace("> 9", "> 8")),
        "big=Compute copy=Mute out=Rewrite sales=Replay totals=Compute"
    );
}

#[test]
fn a_new_reader_of_a_table_is_filled_while_the_rest_runs() {
    assert_eq!(modes(CDC, &format!("{CDC}{}", sink("copy", "sales", "id"))), "copy=Rewrite sales=Stored");
    assert_eq!(modes(CDC, &format!("{CDC}[result.small]\n")).matches("Compute").count(), 2);
}

#[test]
fn a_sink_deletes_only_keys_that_it_remembers_for_a_target_of_its_own() {
    let difference = |text: &str, choices| {
        let review = applied(text, &stricter(text), choices).unwrap();
        review.plan().nodes.iter().find(|node| node.name == "out").unwrap().difference
    };
    let rebuild = Choices { rebuild: true, ..Choices::default() };
    let since = Choices { since: Some(squall::Timestamp::from_millis(1)), ..rebuild };

    assert_eq!(difference(CDC, Choices::default()), Difference::ChangedRows);
    assert_eq!(difference(CDC, rebuild), Difference::AllRows);
    assert_eq!(difference(LOG, since), Difference::Ignored);
    assert_eq!(difference(&format!("{CDC}shared_target = true"), Choices::default()), Difference::Ignored);
}

#[test]
fn a_sink_of_an_earlier_release_needs_a_choice_about_its_keys() {
    let mut old = Version::of(CDC).plan;
    for node in &mut old.nodes {
        node.sink.remembers = None;
    }
    let new = Version::of(&stricter(CDC)).plan;

    let refusal = review(&old, &new, Choices::default()).unwrap_err();
    assert!(refusal.next_step().contains("--delete-stale"), "{refusal}");
    assert!(review(&old, &new, Choices { delete_stale: true, ..Choices::default() }).unwrap().rebuilds);
}

#[test]
fn a_rebuild_that_does_more_than_apply_the_edit_must_be_requested() {
    let timed = LOG.replace("AS total", "AS total, max(random()) AS luck");
    assert_refused(&timed, &stricter(&timed), "today's values", &["--rebuild", "--from-now-on"]);

    let wider = CDC.replace("id = \"int\"", "id = 'int', note = 'text'");
    assert_refused(CDC, &wider, "must load its table again", &["--rebuild"]);

    let review = applied(CDC, &wider, Choices { rebuild: true, ..Choices::default() }).unwrap();
    assert!(!review.plan().rebuild.has_shadow);
}

#[test]
fn an_edit_without_a_history_names_the_choice() {
    let live = reading(MQTT);
    assert_refused(&live, &stricter(&live), "cannot read its input again", &["--from-now-on", "--reset"]);
}
