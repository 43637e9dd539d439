//! The planning of rebuilds.

use squall::Timestamp;
use squall_control::edit::{Choices, Review, UnsafeEdit, review, review_rollback};

use super::{CDC, LOG, Version, sink};

const ARCHIVE: &str = "[sink.archive]\ntype = 'file'\npath = '/a.jsonl'\ninput = 'sales'\n";

fn rebuild() -> Choices<'static> {
    Choices { rebuild: true, ..Choices::default() }
}

fn reviewed(old: &str, new: &str, choices: Choices<'_>) -> Result<Review, UnsafeEdit> {
    review(&Version::of(old).plan, &Version::of(new).plan, choices)
}

/// Lists the mode of each node that takes part.
fn modes(old: &str, new: &str) -> String {
    let review = reviewed(old, new, rebuild()).unwrap();
    let nodes = review.plan().nodes.iter();

    let mut modes: Vec<_> = nodes.filter_map(|it| Some(format!("{}={:?}", it.name, it.mode?))).collect();
    modes.sort();
    modes.join(" ")
}

fn doubled(text: &str) -> String {
    text.replace("sum(cents)", "sum(cents * 2)")
}

#[test]
fn only_the_parts_that_the_edit_affects_are_rebuilt() {
    let other =
        "[spout.other]\ntype = 'stdin'\nfields = { n = 'int' }\n[sink.print]\ntype = 'stdout'\ninput = 'other'\n";
    let old = format!("{LOG}{ARCHIVE}{other}");

    assert_eq!(modes(&old, &doubled(&old)), "out=Rewrite sales=Replay totals=Compute");
    assert_eq!(modes(LOG, &old), "archive=Compute sales=Replay");
    assert!(reviewed(&old, &old, rebuild()).unwrap_err().to_string().contains("`other` is a source of type stdin"));
}

#[test]
fn a_table_is_loaded_again_only_if_its_stored_rows_do_not_fit() {
    assert!(modes(CDC, &doubled(CDC)).contains("sales=Stored"));
    assert!(modes(CDC, &CDC.replace("id = \"int\"", "id = 'int', note = 'text'")).contains("sales=Compute"));

    let moved = CDC.replace("table = \"sales\"", "table = 'sales'\nslot = 'second'");
    assert!(modes(CDC, &moved).contains("sales=Compute"));

    let refusal = reviewed(CDC, &moved, Choices { from_savepoint: true, ..Choices::default() }).unwrap_err();
    assert!(refusal.next_step().contains("--rebuild"), "{refusal}");
}

#[test]
fn a_rebuild_that_would_be_wrong_is_refused() {
    let log = format!("{CDC}{}format = 'debezium-json'\n", ARCHIVE.replace("sales", "totals"));
    let expiring = LOG.replace("[bolt.totals]", "[bolt.totals]\nttl = '1h'");
    let windows = format!(
        "{}[bolt.w]\nsql = \"SELECT count(*) AS n FROM TUMBLE(sales, at, INTERVAL '1 hour') GROUP BY window_start\"\n{}",
        LOG.replace("fields = {", "event_time = { field = 'at', max_delay = '1s' }\nfields = { at = 'timestamp',"),
        ARCHIVE.replace("sales", "w")
    );

    let ordered = windows.replace(
        "count(*) AS n FROM TUMBLE(sales, at, INTERVAL '1 hour') GROUP BY window_start",
        "count(*) OVER (ORDER BY at) AS n FROM sales",
    );
    let totals_log = log.replace(CDC, LOG);

    for (old, new, cause) in [
        (ordered.as_str(), ordered.replace("count(*) OVER (ORDER BY at)", "cents"), "wait for their time"),
        (&totals_log, totals_log.clone(), "change log"),
        (log.as_str(), doubled(&log), "`archive` has written a change log"),
        (&expiring, doubled(&expiring), "`totals` uses `ttl`"),
        (&windows, windows.replace("1 hour", "2 hours"), "`archive` has appended windows"),
        (LOG, LOG.replace("topic = \"sales\"", "topic = 'other'"), "no history"),
    ] {
        let refusal = reviewed(old, &new, rebuild()).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }

    reviewed(&log, &doubled(&log).replace("/a.jsonl", "/b.jsonl"), rebuild()).unwrap();
    reviewed(&log, &doubled(&log), Choices { reset: &["archive".to_owned()], ..rebuild() }).unwrap();
}

#[test]
fn a_change_log_is_not_continued_with_other_values() {
    let with_log = |bolt: &str| {
        let tiers = "type = 'postgres'\nurl = 'postgres://h/shop'\ntable = 'tiers'\nrefresh = '5s'";
        let table = format!("[table.tiers]\n{tiers}\nfields = {{ shop = 'text', tier = 'text' }}\n");
        let table = if bolt.contains("tiers") { table } else { String::new() };
        let timed = CDC.replace("cents = \"int\"", "cents = 'int', at = 'timestamp'");

        format!("{timed}{table}[bolt.logged]\n{bolt}\n{}format = 'debezium-json'", ARCHIVE.replace("sales", "logged"))
    };

    let repeatable = with_log("sql = 'SELECT shop, max(cents) AS most FROM sales GROUP BY shop'");
    assert!(!modes(&repeatable, &doubled(&repeatable)).contains("archive"));

    for (bolt, cause) in [
        ("sql = 'SELECT shop, count(*) AS n, now() AS t FROM sales GROUP BY shop'", "the time"),
        ("sql = 'SELECT id, uuid() AS u FROM sales'", "a random value"),
        ("sql = 'SELECT id, tier FROM sales JOIN tiers USING (shop)'", "a lookup table"),
        ("follow_clock = true\nsql = 'SELECT id FROM sales WHERE at > now()'", "`follow_clock`"),
    ] {
        let old = with_log(bolt);
        assert!(!modes(&old, &doubled(&old)).contains("logged"));

        let refusal = reviewed(&old, &old, rebuild()).unwrap_err();
        assert!(refusal.to_string().contains(cause), "{refusal}");
        assert!(refusal.next_step().contains("--reset archive"), "{refusal}");

        reviewed(&old, &old, Choices { reset: &["archive".to_owned()], ..rebuild() }).unwrap();
    }
}

#[test]
fn stale_keys_are_deleted_only_for_a_complete_result_in_an_unshared_target() {
    let deleting = Choices { delete_stale: true, ..rebuild() };
    assert_eq!(reviewed(LOG, LOG, deleting).unwrap().deletes_stale, ["out"]);

    let shared = format!("{LOG}shared_target = true");
    let twice = format!("{LOG}{}", sink("second", "totals", "shop").replace("table = 'second'", "table = 'totals'"));
    for (text, choices) in [
        (LOG, Choices { rebuild: false, ..deleting }),
        (LOG, Choices { since: Some(Timestamp::from_millis(1)), ..deleting }),
        (&shared, deleting),
        (&twice, deleting),
    ] {
        assert_eq!(reviewed(text, text, choices).unwrap_err(), UnsafeEdit::NothingComplete);
    }
}

#[test]
fn only_an_unchanged_version_can_take_over_a_running_rebuild() {
    let rebuilt = reviewed(LOG, LOG, rebuild()).unwrap();
    let from_now_on = Choices { from_now_on: true, ..Choices::default() };
    let next = |text: &str| review(rebuilt.plan(), &Version::of(text).plan, from_now_on).unwrap();

    assert_eq!(next(&LOG.replace("first", "second")).plan(), rebuilt.plan());
    assert_eq!(next(&LOG.replace("least = 0", "least = 1")).plan().rebuild.after, None);
    assert_eq!(review_rollback(rebuilt.plan(), &Version::of(LOG).plan), Err(UnsafeEdit::Rebuilt));
}

/// Returns [`LOG`] with a filter on the current time.
fn recent(condition: &str) -> String {
    let timed = LOG.replace("cents = \"int\"", "cents = 'int', at = 'timestamp'");
    timed.replace("[bolt.totals]", "[bolt.totals]\nfollow_clock = true").replace("cents > $least", condition)
}

/// Returns `true` if an edit is accepted without a rebuild, and its state fits.
fn continues(old: &str, new: &str) -> bool {
    let old = Version::of(old);
    let Ok((_, new)) = old.review(new, &[]) else { return false };

    let [old, new] = [old, new].map(|version| version.topology.validate().unwrap());
    squall_control::takes_over(&"t".parse().unwrap(), &old, &new, squall_control::Supported::STORED_NAMES).is_ok()
}

#[test]
fn a_result_that_follows_the_clock_can_be_rebuilt() {
    let old = recent("at > now() - INTERVAL '7 days'");
    let new = old.replace("7 days", "30 days");

    assert!(!continues(&old, &new));
    assert_eq!(modes(&old, &new), "out=Rewrite sales=Replay totals=Compute");

    let shared = format!("{old}shared_target = true");
    assert!(reviewed(&shared, &shared, rebuild()).unwrap_err().to_string().contains("`shared_target`"));

    let due = recent("at <= now()");
    assert_eq!(modes(&due, &doubled(&due)), "out=Rewrite sales=Replay totals=Compute");
}

#[test]
fn no_edit_drops_the_rows_that_are_not_due_yet() {
    let queue = "[bolt.due]\nfollow_clock = true\nsql = 'SELECT shop FROM sales WHERE at <= now()'\n";
    let old = format!("{}{queue}{}", recent("true"), ARCHIVE.replace("sales", "due"));

    for new in [old.replace("<= now()", "< now()"), old.replace("WHERE at <= now()", "")] {
        assert!(!continues(&old, &new), "{new}");
        assert!(reviewed(&old, &new, rebuild()).is_err(), "{new}");
    }
    assert!(reviewed(&old, &old, rebuild()).unwrap_err().to_string().contains("`follow_clock`"));
    assert!(!modes(&old, &doubled(&old)).contains("due"));
    Version::of(&old).edit(&old.replace("at <= now()", "cents > 0 AND at <= now()"), &[]);
}

#[test]
fn another_dialect_is_an_edit() {
    let logic = |text: &str| Version::of(text).plan.nodes.into_iter().map(|node| node.logic).collect::<Vec<_>>();

    assert_eq!(logic(&format!("dialect = 'squall'\n{LOG}")), logic(LOG));
    assert_ne!(logic(&format!("dialect = 'risingwave'\n{LOG}")), logic(LOG));
}

#[test]
fn state_is_not_continued_in_another_time_zone_or_outside_flinks_dialect() {
    let zoned = |zone: &str| format!("dialect = 'flink'\ntime_zone = '{zone}'\n{LOG}");
    let old = zoned("Asia/Shanghai");

    assert!(continues(&old, &old));
    for new in [zoned("America/New_York"), LOG.to_owned()] {
        assert!(!continues(&old, &new), "{new}");
        assert_eq!(modes(&old, &new), "out=Rewrite sales=Replay totals=Compute");
    }
}
