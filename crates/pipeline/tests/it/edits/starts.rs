//! Options that count only at the first start, and starts that would overwrite totals.

use squall::Timestamp;
use squall_connectors::facts::NEW_START_SETTING;
use squall_control::edit::{
    Choices, HeldBack, Plan, Review, held_after_restore, may_overwrite, overwritten_after_kill, review,
};

use super::facts::{FILE, HTTP, MQTT, reading, released};
use super::{CDC, LOG, Version};
use crate::valid;

pub const KAFKA: &str = "type = 'kafka'\nbrokers = 'a:9092'\ntopic = 'sales'";
pub const GROUP: &str = "type = 'kafka'\nbrokers = 'a:9092'\ntopic = 'sales'\ngroup = 'first'";
pub const REDIS: &str = "type = 'redis'\nserver = 'a:6379'\nstream = 'sales'\ngroup = 'first'";
pub const NATS: &str = "type = 'nats'\nservers = 'a:4222'\nstream = 'sales'\nconsumer = 'first'";
pub const LATEST: &str = "start = 'latest'";

fn plan(source: &str, option: &str) -> Plan {
    valid(&reading(&format!("{source}\n{option}")), &[]).plan().unwrap()
}

fn rebuild() -> Choices<'static> {
    Choices { rebuild: true, ..Choices::default() }
}

fn is_pending(review: &Review) -> bool {
    review.warnings().iter().any(|warning| warning.contains("has no effect yet"))
}

fn replays_new_start(review: &Review) -> bool {
    review.settings(["sales"].into_iter()).iter().any(|setting| setting.key == NEW_START_SETTING)
}

#[test]
fn an_initial_option_has_no_effect_until_the_source_starts_anew() {
    let reset = Choices { reset: &["sales".to_owned()], ..Choices::default() };
    let bluesky = "type = 'bluesky'";

    for (source, option) in [
        (KAFKA, LATEST),
        (GROUP, "start_at = '24h'"),
        (REDIS, LATEST),
        (NATS, "start_at = '2026-01-01'"),
        (NATS, "ack_wait = '1m'"),
        (bluesky, "start = '2026-01-01T00:00:00Z'"),
    ] {
        let edited = review(&plan(source, ""), &plan(source, option), Choices::default()).unwrap();
        assert!(is_pending(&edited) && edited.has_same_options, "{source} {option}");

        assert!(is_pending(&review(edited.plan(), &plan(source, option), Choices::default()).unwrap()));
        assert!(!is_pending(&review(edited.plan(), &plan(source, ""), Choices::default()).unwrap()));

        let moved = plan(&source.replace("first", "second"), option);
        assert!(!is_pending(&review(edited.plan(), &moved, reset).unwrap()), "{source} {option}");
    }

    assert!(!is_pending(&review(&plan(KAFKA, ""), &plan(KAFKA, "start = 'earliest'"), Choices::default()).unwrap()));
}

#[test]
fn a_rebuild_honours_an_earlier_start_and_refuses_a_later_one() {
    let since = Choices { since: Some(Timestamp::from_millis(1)), ..rebuild() };

    for (later, earlier) in [
        (LATEST, ""),
        (LATEST, "start_at = '24h'"),
        ("start_at = '2026-02-01'", ""),
        ("start_at = '2026-02-01'", "start_at = '2026-01-01'"),
        ("start_at = '24h'", "start_at = '72h'"),
    ] {
        let [later, earlier] = [plan(KAFKA, later), plan(KAFKA, earlier)];

        // The edit may have been applied before.
        let pending = review(&later, &earlier, Choices::default()).unwrap();
        for old in [&later, pending.plan()] {
            let rebuilt = review(old, &earlier, rebuild()).unwrap();
            assert!(replays_new_start(&rebuilt) && !is_pending(&rebuilt));
            assert!(!replays_new_start(&review(rebuilt.plan(), &earlier, rebuild()).unwrap()));
        }

        assert!(review(&earlier, &later, rebuild()).unwrap_err().next_step().contains("--since"));
        assert!(!replays_new_start(&review(&earlier, &later, since).unwrap()));
    }
}

#[test]
fn a_new_start_joins_the_rebuild_of_another_edit() {
    let other = "[spout.other]\ntype = 'file'\npath = '/in.jsonl'\nfields = { n = 'int' }\n\
                 [sink.print]\ntype = 'stdout'\ninput = 'other'\n";
    let old = Version::of(&(reading(&format!("{KAFKA}\n{LATEST}")) + other));
    let new = Version::of(&(reading(KAFKA) + &other.replace("n = 'int'", "m = 'int'")));

    assert!(replays_new_start(&review(&old.plan, &new.plan, rebuild()).unwrap()));
}

#[test]
fn the_start_of_a_released_plan_is_compared_as_far_as_it_is_known() {
    let latest = released(&reading(&format!("{KAFKA}\n{LATEST}")));

    assert!(replays_new_start(&review(&latest, &plan(KAFKA, ""), rebuild()).unwrap()));
    assert!(review(&latest, &released(LOG), rebuild()).unwrap_err().next_step().contains("--upgrade"));
    assert!(!is_pending(&review(&released(LOG), &plan(KAFKA, "start_at = '24h'"), Choices::default()).unwrap()));
}

#[test]
fn empty_state_cannot_start_where_a_killed_pipeline_stopped() {
    for source in [GROUP, REDIS, NATS, MQTT, HTTP, &format!("{KAFKA}\n{LATEST}")] {
        let new = plan(source, "");
        assert!(may_overwrite(&new), "{source}");

        for killed in [new.clone(), released(&reading(source))] {
            let found = overwritten_after_kill(&killed, &new).expect(source);
            assert_eq!([found.source, found.sink], ["sales", "out"]);
        }
    }
}

#[test]
fn a_new_pipeline_that_reads_everything_or_keeps_no_totals_may_start_empty() {
    let overwrites =
        |killed: &str, new: &str| overwritten_after_kill(&Version::of(killed).plan, &Version::of(new).plan).is_some();

    for text in [LOG.to_owned(), reading(FILE), CDC.replace("table = \"sales\"", "table = 'sales'\nslot = 's'")] {
        assert!(!overwrites(&text, &text), "{text}");
    }
    for source in [GROUP, REDIS, NATS] {
        assert!(!overwrites(&reading(source), &reading(&source.replace("first", "second"))), "{source}");
    }

    let copy = reading(GROUP).replace("input = \"totals\"", "input = 'sales'");
    assert!(!overwrites(&copy, &copy));
    assert!(!overwrites(&reading(HTTP), &reading(HTTP).replace("table = \"totals\"", "table = 'other'")));
}

#[test]
fn a_restore_holds_back_the_totals_whose_input_is_gone() {
    let held_back = |text: &str, has_checkpoint| {
        let deployment = valid(text, &[]).deploy(&[], std::path::Path::new("/"), 0).unwrap();
        held_after_restore(&serde_json::from_value(deployment.description).unwrap(), has_checkpoint)
    };

    for source in [HTTP, MQTT, REDIS, NATS, "type = 'websocket'\nurl = 'ws://a/feed'"] {
        assert!(matches!(held_back(&reading(source), true), Some(HeldBack::LostRows(_))), "{source}");
    }
    for text in [reading(FILE), reading(GROUP), CDC.to_owned()] {
        assert_eq!(held_back(&text, true), None, "{text}");
    }

    assert!(held_back(&reading(GROUP), false).is_some() && held_back(LOG, false).is_none());
    assert!(matches!(
        held_back(&format!("{LOG}[checkpoints]\nenabled = false"), false),
        Some(HeldBack::NoCheckpoints(_))
    ));
    assert_eq!(held_back(&reading(HTTP).replace("input = \"totals\"", "input = 'sales'"), true), None);
}
