use proptest::prelude::*;

use super::causes::cause_of;
use super::*;
use crate::Value;

const DAY: i64 = 86_400_000_000;

fn entry(at: i64, reason: &str) -> Entry {
    Entry {
        id: EntryId { at, serial: 7 },
        record: "{}".to_owned(),
        position: "p".to_owned(),
        reason: reason.to_owned(),
        content: Content::Derived,
        retry: Retry::Never,
        answered: 0,
        obstacle: None,
        stamp: None,
    }
}

fn row(form: u32, unused: &[&str]) -> Entry {
    let unused = unused.iter().map(ToString::to_string).collect();
    let row = InputRow { input: 0, values: vec![("n".to_owned(), Value::Int(5))], form, unused };
    Entry { content: Content::Row(row), ..entry(1, "r") }
}

fn index(pages: Vec<Page>) -> Index {
    let shelf = Shelf { component: "in".to_owned(), pages, ..Shelf::default() };
    Index { shelves: [("in".to_owned(), shelf)].into(), ..Index::default() }
}

fn page(base: u64, bytes: u64, entries: &[Entry]) -> Page {
    Page::of(FileId { base, serial: 0xab, bytes }, 0, entries)
}

#[test]
fn the_stored_form_does_not_change() {
    let entries = vec![row(3, &["t"])];
    let index = index(vec![page(4, 20, &entries)]);

    let stored_entries = b"\x01\x01\x02\x07\x02{}\x01p\x01r\x02\x00\x01\x01n\x02\x0a\x03\x01\x01t\x00\x00\x00\x00";
    let stored_index = b"\x01\x01\x02in\x02in\x00\x01\x04\xab\x01\x14\x00\x01\x00\x02\x02\x00\x00\x00\x00\x00";
    assert_eq!(encode(&entries).unwrap(), stored_entries);
    assert_eq!(encode(&index).unwrap(), stored_index);
    assert_eq!(decode::<Vec<Entry>>(stored_entries).unwrap(), entries);
    assert_eq!(decode::<Index>(stored_index).unwrap(), index);
    assert_eq!(decode::<Index>(b"\x02"), Err(InvalidData::Newer(2)));
}

#[test]
fn a_file_is_garbage_once_no_swap_can_list_it() {
    let index = index(vec![page(4, 3 << 20, &[entry(1, "r")])]);
    let mut names = Vec::from_iter(index.files().flat_map(FileId::names));
    assert_eq!(names, ["rejected-4-ab-0", "rejected-4-ab-1"]);

    names.extend(["rejected-4-ff-0", "rejected-9-ff-0", "hold-7-1"].map(str::to_owned));
    assert_eq!(index.unused(9, &names), ["rejected-4-ff-0"]);
}

#[test]
fn a_page_expires_after_a_week_unless_a_target_lacks_its_row() {
    let awaited = Entry { retry: Retry::Automatic, ..entry(0, "r") };
    let mut index = index(vec![page(1, 9, &[entry(0, "r")]), page(2, 9, &[awaited]), page(3, 9, &[entry(DAY, "r")])]);

    index.expire(7 * DAY);
    assert_eq!(index.files().count(), 3);
    index.expire(7 * DAY + 1);
    assert_eq!(Vec::from_iter(index.files().map(|file| file.base)), [2, 3]);
}

#[test]
fn an_accepted_overflow_ends_when_there_is_room() {
    let mut index = index(vec![page(1, 100, &[entry(0, "r")])]);
    let lose = |index: &mut Index| index.shelves.get_mut("in").unwrap().lose(LossKind::NotKept, 3, 0);

    lose(&mut index);
    assert_eq!(index.accept_losses(100), 3);
    lose(&mut index);
    index.end_overflow(100);
    assert!(index.accepts_overflow);

    assert_eq!(index.discard(|_, _| true), 1);
    index.end_overflow(100);
    assert!(!index.accepts_overflow && index.shelves["in"].losses.is_empty());
}

#[test]
fn a_row_is_resent_only_to_a_version_that_reads_it_alike() {
    let current = Resend { form: 3, unused: vec!["a".to_owned()], ..Resend::default() };

    assert_eq!(current.obstacle_for(&row(3, &["a"])), None);
    assert!(current.obstacle_for(&row(4, &[])).unwrap().contains("an edit has changed"));
    assert!(current.obstacle_for(&row(3, &["a", "b"])).unwrap().contains("`b`"));
    assert!(current.obstacle_for(&entry(1, "r")).unwrap().contains("rebuild"));
}

#[test]
fn records_that_differ_only_in_their_values_have_one_cause() {
    let mut causes = Causes::default();
    for reason in [
        "field `q1`: \"two\" is not a number",
        "field `q1`: \"a \\\" b\" is not a number",
        "field `q2`: 2.5 is not an int64\nat line 7",
    ] {
        causes.add(&entry(1, reason));
    }

    let counts = Vec::from_iter(causes.into_sorted().into_iter().map(|it| (it.cause, it.records)));
    let expected = [("field `q1`: \"…\" is not a number", 2), ("field `q2`: 2.5 is not an int64", 1)];
    assert_eq!(counts, expected.map(|(cause, records)| (cause.to_owned(), records)));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_bytes_and_any_reason_are_handled(bytes: Vec<u8>, reason: String) {
        let stored = [&[1], bytes.as_slice()].concat();
        if let Ok(index) = decode::<Index>(&stored) {
            prop_assert_eq!(decode::<Index>(&encode(&index).unwrap()).unwrap(), index);
        }
        prop_assert!(cause_of(&reason).len() <= 200);
    }
}

#[test]
fn the_time_in_a_reason_makes_no_cause_of_its_own() {
    assert_eq!(cause_of("late at 2026-01-05T00:59:59Z"), cause_of("late at 2026-01-06T13:00:00.250Z"));
}
