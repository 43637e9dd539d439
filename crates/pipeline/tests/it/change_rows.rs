//! The `changes` bolt: what `check` accepts, and what `squall test` gets from it.

use crate::{invalid, valid};

const TOP: &str = "SELECT DISTINCT ON (k) k, n FROM s ORDER BY k, n DESC";
const HOOK: &str = "[sink.hook]\ntype = 'http'\nurl = 'http://localhost/'\n";

/// Returns a file in which the bolt `c` emits the changes of `sql` to a webhook.
fn file(sql: &str, options: &str, rest: &str) -> String {
    format!(
        "name = 't'\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfields = {{ k = 'text', n = 'int' }}\n\
         [bolt.q]\nsql = \"{sql}\"\n[bolt.c]\ntype = 'changes'\ninput = 'q'\n{options}\n{HOOK}input = 'c'\n{rest}\n"
    )
}

#[track_caller]
fn assert_passes(text: &str) {
    let results = valid(text, &[]).test();
    assert!(!results.is_empty() && results.iter().all(squall_pipeline::TestResult::passed), "{results:?}");
}

#[test]
fn a_refusal_advises_only_what_the_sink_accepts() {
    let direct = file(TOP, "", "").replace("input = 'c'", "input = 'q'");
    let refusal = invalid(&direct, &[]).problems()[0].message.clone();
    assert!(refusal.contains("type = \"changes\"") && !refusal.contains("debezium-json"), "{refusal}");
    valid(&file(TOP, "", ""), &[]);
    valid(&format!("{direct}emit = 'final'"), &[]);

    let printed = direct.replace(HOOK, "[sink.hook]\ntype = 'stdout'\n");
    let refusal = invalid(&printed, &[]).problems()[0].message.clone();
    assert!(refusal.contains("type = \"changes\"") && refusal.contains("format = \"debezium-json\""), "{refusal}");
    valid(&format!("{printed}format = 'debezium-json'"), &[]);
}

#[test]
fn mistakes_are_reported_with_their_fix() {
    let named = |name: &str| format!("SELECT k, count(*) AS {name} FROM s GROUP BY k");
    let deleting = "body = '{}'\ndelete_body = '{}'";

    for (text, cause) in [
        (file("SELECT * FROM s", "", ""), "only appends rows"),
        (file(&named("op"), "", ""), "set `op_column`"),
        (file(&named("version"), "", ""), "set `version_column`"),
        (file(TOP, "op_column = 'x'\nversion_column = 'x'", ""), "two columns named `x`"),
        (file(TOP, "op_column = ''", ""), "name"),
        (file(TOP, "key = ['n']", ""), "write key = [\"k\"]"),
        (file(TOP, "key = ['kk']", ""), "did you mean \"k\""),
        (file(TOP, "", "[checkpoints]\nenabled = false"), "`c` needs checkpoints"),
        (file(TOP, "op_column = 'kind'", deleting), "no column `op`"),
        (file(TOP, "", "delete_body = '{}'"), "needs `body`"),
        (file(TOP, "", "op_column = 'op'"), "needs `delete_body`"),
        (file(TOP, "", "body = '{}'\ndelete_body = '{{ kk }}'"), "no column `kk`"),
        (file(TOP, "", "delivered_statuses = [409]"), "set `item_status`"),
        (file(TOP, "", "item_status = '*'\ndelivered_statuses = [404]"), "would lose other rows"),
        (file(TOP, "", "item_status = '*'\ndelivered_statuses = [429]"), "must be sent again"),
        (
            file(
                TOP,
                "",
                "content_type = 'application/x-ndjson'\nbatch_size = 2\nbody = \"{}\\n\"\ndelete_body = '{}'",
            ),
            "must end with a line break",
        ),
    ] {
        let refusal = invalid(&text, &[]);
        assert!(refusal.problems().iter().any(|it| it.message.contains(cause)), "{cause}: {refusal}");
    }

    let renamed = valid(&file(&named("op"), "op_column = 'kind'", &format!("{deleting}\nop_column = 'kind'")), &[]);
    assert_eq!(renamed.outline().warnings, [""; 0]);
}

#[test]
fn every_sink_after_the_bolt_waits_for_checkpoints() {
    let rest =
        "[bolt.entered]\nsql = \"SELECT k FROM c WHERE op = 'c'\"\n[sink.later]\ntype = 'stdout'\ninput = 'entered'";
    let builder = valid(&file(TOP, "", rest), &[]).local(2, true).unwrap();

    for sink in ["hook", "later"] {
        let component = builder.topology().components.iter().find(|it| it.id.as_str() == sink).unwrap();
        assert!(component.config.contains_key(squall::DEFER_SETTING), "{sink}");
    }
}

#[test]
fn a_key_is_created_updated_and_deleted_with_rising_versions() {
    let rest = "[bolt.ordered]\nsql = 'SELECT a.op AS first, b.op AS second FROM c a JOIN c b ON a.k = b.k AND a.version < b.version'\n\
                [test.changes]\n\
                input.q = [{ k = 'a', n = 1 }, { k = 'a', n = 2 }, { k = 'a', n = 1, _weight = -1 }, { k = 'a', n = 2, _weight = -1 }]\n\
                expect.hook = [{ k = 'a', n = 1, op = 'c' }, { k = 'a', n = 2, op = 'u' }, { k = 'a', n = 2, op = 'd' }]\n\
                expect.ordered = [{ first = 'c', second = 'u' }, { first = 'c', second = 'd' }, { first = 'u', second = 'd' }]\n\
                [test.net]\ninput.s = [{ k = 'a', n = 1 }, { k = 'a', n = 2 }]\nexpect.c = [{ k = 'a', n = 2, op = 'c' }]";
    assert_passes(&file(TOP, "", rest));

    // A version that a test does give is compared.
    let wrong = file(TOP, "", &rest.replace("n = 2, op = 'c'", "n = 2, op = 'c', version = 1"));
    assert!(!valid(&wrong, &[]).test()[1].passed());
}

#[test]
fn a_result_without_a_key_has_a_change_for_each_copy_and_no_updates() {
    let rest = "[bolt.versions]\nsql = 'SELECT count(DISTINCT version) AS n FROM c WHERE n = 1'\n\
                [test.copies]\ninput.q = [{ n = 1, _weight = 2 }, { n = 2 }, { n = 1, _weight = -1 }]\n\
                expect.c = [{ n = 1, op = 'c' }, { n = 1, op = 'c' }, { n = 2, op = 'c' }, { n = 1, op = 'd' }]\n\
                expect.versions = [{ n = 3 }]";
    assert_passes(&file(&format!("SELECT n FROM ({TOP}) x"), "", rest));
}

#[test]
fn a_result_with_one_row_is_updated() {
    let rest = "[test.one]\ninput.q = [{ n = 1 }, { n = 2 }, { n = 1, _weight = -1 }]\n\
                expect.c = [{ n = 1, op = 'c' }, { n = 2, op = 'u' }]";
    assert_passes(&file("SELECT count(*) AS n FROM s", "", rest));
}
