//! Errors, parameters and guarantees.

mod exactly_once;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use squall_pipeline::{InvalidFile, MAX_FILE_BYTES, Pipeline};

use crate::{FRAME, invalid, parse, valid, with_query};

const COUNT: &str = "SELECT k, count(*) AS n FROM s GROUP BY k";

/// Returns each problem as `line:column message; help`.
fn listed(invalid: &InvalidFile) -> Vec<String> {
    let line = |problem| {
        let (line, column) = invalid.position(problem).unwrap_or_default();
        format!("{line}:{column} {}; {}", problem.message, problem.help.as_deref().unwrap_or_default())
    };
    invalid.problems().iter().map(line).collect()
}

#[track_caller]
fn assert_only(text: &str, expected: &str) {
    let found = listed(&invalid(text, &[]));
    assert!(found.len() == 1 && found[0].contains(expected), "expected only {expected:?}, found {found:#?}");
}

#[test]
fn all_errors_are_reported_with_their_places_and_nearest_names() {
    let text = r#"name = "t"
paralelism = 2
[spout.s]
type = "file"
pth = "in.jsonl"
rate = "fast"
fields = { temp = "float" }
[spout.u]
type = "generater"
[bolt.q]
sql = """
SELECT tmep
FROM s"""
[sink.out]
type = "stdout"
input = "qq"
format = "jsno"
"#;
    let error = invalid(text, &[]);
    let found = listed(&error);
    let expected = [
        ("2:1 unknown key `paralelism`", "`parallelism`"),
        ("5:1 unknown key `pth`", "`path`"),
        ("6:8 `rate` must be a number, not a string", ""),
        ("9:8 unknown spout type `generater`", "`generator`"),
        ("12:8 ", "temp"),
        ("16:9 unknown input `qq`", "`q`"),
        ("17:10 invalid value `jsno` for `format`", "`json`"),
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (found, (start, hint)) in found.iter().zip(expected) {
        assert!(found.starts_with(start) && found.contains(hint), "{found}");
    }
    let shown = error.to_string();
    assert!(shown.contains("--> t.toml:12:8\n") && shown.contains("12 | SELECT tmep\n    :        ^^^^\n"), "{shown}");
}

#[test]
fn invalid_graphs_are_refused() {
    assert_only(&with_query("SELECT n FROM r", "[bolt.r]\nsql = 'SELECT n FROM q'"), "cycle: q reads r reads q");
    assert_only(&with_query("SELECT reason FROM out.rejected", ""), "cycle");
    let updates = "[bolt.r]\ntype = 'dedupe'\ninput = 'q'\nkey = ['k']\nwithin = '1s'";
    assert_only(&with_query("SELECT k, count(*) FROM s GROUP BY k", updates), "cannot read `q`, which updates");
    assert_only(&with_query("SELECT n FROM s", "[bolt.out]\nsql = 'SELECT n FROM s'"), "already used");
    assert_only(&with_query("SELECT n FROM s", "[sink.x]\ntype = 'stdout'\ninput = 'q.late'"), "only a source");
    assert_only(&with_query("SELECT n FROM s", "[sink.x]\ntype = 'stdout'\ninput = ['q', 's']"), "other columns");
    assert_only(
        &with_query("SELECT n FROM s", "[sink.x]\ntype = 'file'\ninput = 'q'\npath = './in.jsonl'"),
        "also reads",
    );
    assert_only(&with_query("SELECT n FROM s", "[bolt.'a.b']\nsql = 'SELECT n FROM s'"), "invalid name");
}

#[test]
fn invalid_options_are_refused() {
    let file = with_query("SELECT n FROM s", "");
    assert_only(&file.replace("field = \"at\"", "field = \"n\""), "6:24 the event time `n` has type int");
    assert_only(&file.replace("\"1s\"", "\"1 sec\""), "6:42 invalid duration");
    assert_only(&file.replace("\"int\"", "\"itn\""), "`int`");
    assert_only(&file.replace("k =", "'first name' ="), "5:12 invalid field name");
    assert_only(&file.replace("path =", "max_record_size = 'big'\npath ="), "4:19 ");
    assert_only(&file.replace("input =", "parallelism = 2\ninput ="), "runs as one task");
    assert_only(&with_query("SELECT n FROM s", "ttl = '1h'"), "`ttl` has no effect");
    assert_only(&with_query("SELECT n FROM s", "parallelism = 0"), "at least 1");
    assert_only(&format!("{FRAME}[bolt.q]\ntype = 'dedupe'\ninput = 's'\nkey = ['kk']\nwithin = '1m'"), "13:7 ");
}

#[test]
fn views_are_checked_against_their_input() {
    let view = |keys: &str| with_query("SELECT n, 'a' AS label FROM s", &format!("[view.v]\ninput = 'q'\n{keys}"));
    assert_only(&view("type = 'bar'\nx = 'lable'\ny = 'n'"), "unknown column `lable`");
    assert_only(&view("type = 'bar'\nx = 'n'\ny = 'label'"), "`y` must be a number, but `label` has type text");
    assert_only(&view("type = 'bar'\nx = 'label'\ny = ['n', 'n']"), "`y` must name one column");
    assert_only(&view("type = 'line'\ny = 'n'"), "a line view needs `x`");
    assert_only(&view("type = 'table'\nseries = 'n'"), "`series` has no effect on a table view");
    assert_only(&view("type = 'table'\nlimit = 2001"), "at most 2000");
    assert_only(&view("type = 'table'\nparallelism = 2"), "parallelism");
    assert_only(&view("type = 'pie'"), "pie");
    assert_only(&view("type = 'table'\n[sink.more]\ntype = 'stdout'\ninput = 'v'"), "unknown input `v`");
}

#[test]
fn limits_are_enforced() {
    assert_only(&"#".repeat(MAX_FILE_BYTES + 1), "larger than 256 KiB");
    assert_only(&(0..257).map(|n| format!("[bolt.b{n}]\n")).collect::<String>(), "the limit is 256");
    for deep in [format!("a = {}", "[".repeat(100_000)), format!("{}a = 1", "a.".repeat(100_000))] {
        assert!(invalid(&deep, &[]).to_string().len() < 10_000);
    }
    let wide = with_query("SELECT n FROM s", &format!("tag = '{}'\n[params]\na = ''", "${a}".repeat(1_000)));
    assert!(invalid(&wide, &[("a", &"x".repeat(10_000))]).to_string().contains("expand to more than"));
    assert!(Pipeline::parse("t", b"name = '\xff'", &[]).err().unwrap().to_string().contains("not UTF-8"));
    valid(&format!("\u{feff}{}", with_query("SELECT n FROM s", "").replace('\n', "\r\n")), &[]);
}

#[test]
fn parameters_keep_their_types_and_cannot_add_keys() {
    let text = with_query("SELECT n FROM s", "parallelism = '${p}'\ntag = '${p}'\n[params]\np = 2\nfile = ''");
    let text = text.replace("in.jsonl", "${file}");
    let topology = valid(&text, &[("p", "3"), ("file", "x\"\nrate = ${p}")]).local(1, false).unwrap();
    assert_eq!(topology.topology().components.iter().find(|it| it.id.as_str() == "q").unwrap().parallelism, 3);
    let found = listed(&invalid(&text, &[("p", "many"), ("fiel", "x"), ("file", "x")]));
    assert!(found[0].contains("did you mean `file`") && found[1].contains("`p` must be an integer"), "{found:#?}");
    assert_only(&with_query("SELECT '${p}' AS x FROM s", "[params]\np = 1"), "write $p without braces");
}

#[test]
fn messages_show_no_secrets_or_control_characters() {
    let sink = "[params]\nx = 'postgres://me:hunter2@db'\np = 'hunter2'\ny = [] # \u{9b}\n\
                [sink.db]\ntype = 'postgres'\nurl = 'hunter2${p}'\n\"tabel\\u001b\" = 't'\ninput = 'q'";
    for text in [with_query("SELECT n FROM s", sink), "password = \"hunter2\nname = 1".to_owned()] {
        let shown = invalid(&text, &[]).to_string();
        assert!(
            shown.contains("*****") && !shown.contains("hunter2") && !shown.contains(['\x1b', '\u{9b}']),
            "{shown}"
        );
    }
}

#[test]
fn the_guarantee_follows_from_the_sink_and_everything_upstream() {
    let guarantees = |text: &str| -> Vec<_> {
        let outline = valid(text, &[]).outline();
        outline.components.iter().filter_map(|it| Some(format!("{} {}", it.name, it.guarantee.as_ref()?))).collect()
    };
    let assert_has = |text: &str, start: &str, limit: &str| {
        let found = guarantees(text);
        assert!(found.iter().any(|it| it.starts_with(start) && it.contains(limit)), "{found:#?}");
    };
    let sinks = "[sink.raw]\ntype = 'file'\ninput = 's'\npath = 'raw/'\n\
                 [sink.bus]\ntype = 'kafka'\ninput = 'q'\nbrokers = 'b:1'\ntopic = 't'\n";
    let (stateless, stateful) = (with_query("SELECT n FROM s", sinks), with_query(COUNT, sinks));
    assert_has(&stateful, "out at least once", "no transactions");
    assert_has(&stateful, "raw exactly once", "rolled");
    assert_has(&stateful, "bus exactly once", "read_committed");
    assert_has(&format!("{stateful}exactly_once = false"), "bus at least once", "`exactly_once` is off");
    assert_has(&stateless, "bus exactly once", "");
    assert_has(&format!("{stateless}[checkpoints]\nenabled = false"), "bus at least once", "enable [checkpoints]");
    let off = format!("{stateful}[checkpoints]\nenabled = false");
    assert_has(&off, "bus best effort", "`q` has state");
    assert_has(&off, "raw at least once", "");
    assert_has(&stateful.replace("\"file\"\npath = \"in.jsonl\"", "\"stdin\""), "bus best effort", "`s` cannot read");
}

#[test]
fn a_local_run_takes_checkpoints_only_with_a_state_directory() {
    let interval = |text: &str, resumes| {
        let built = valid(text, &[]).local(2, resumes).unwrap();
        built.topology().checkpoints.as_ref().map(|it| it.interval.as_millis())
    };
    assert_eq!(interval(&with_query("SELECT n FROM s", ""), true), None);
    assert_eq!(interval(&with_query("SELECT n FROM s", "[checkpoints]\ninterval = '50ms'"), true), Some(50));
    assert_eq!(interval(&with_query(COUNT, ""), true), Some(1_000));
    assert_eq!(interval(&with_query(COUNT, ""), false), None);
    let off = valid(&with_query(COUNT, "[checkpoints]\nenabled = false"), &[]);
    assert!(off.local(2, true).err().unwrap().to_string().contains("--state cannot resume `q`"));
}

#[test]
fn the_memory_of_state_needs_a_unit_and_reaches_the_topology() {
    assert_only(&with_query(COUNT, "[state]\nmemory = '512'"), "expected a size with a unit");
    let builder = crate::valid(&with_query(COUNT, "[state]\nmemory = '64MiB'"), &[]).local(1, false).unwrap();
    assert_eq!(builder.topology().config[squall::STATE_MEMORY_SETTING], "64MiB");
}

#[test]
fn invalid_checkpoint_settings_are_refused() {
    assert_only(&with_query(COUNT, "[checkpoints]\ninterval = '1ms'"), "13:12 `interval` must be at least 10ms");
    assert_only(&with_query(COUNT, "[checkpoints]\nintervall = '1s'"), "did you mean `interval`");
    assert_only(&format!("checkpoints = true\n{}", with_query(COUNT, "")), "write [checkpoints]");
    let s3 = "[checkpoints.s3]\nurl = 's3://b/p'\naccess_key_id = 'id'\nsecret_access_key = 'hunter2'";
    let shown = invalid(&with_query(COUNT, s3), &[]).to_string();
    assert!(shown.contains("literal") && !shown.contains("hunter2"), "{shown}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_damaged_file_is_accepted_or_explained(
        at in 0..2_000_usize,
        cut in 0..12_usize,
        add in "[\\[\\]{}=.,\"'$é\n1a-]{0,3}",
    ) {
        let text = include_str!("../../../../examples/kafka-to-postgres.toml");
        let at = at % text.len();
        let damaged = format!("{}{add}{}", &text[..at], &text[(at + cut).min(text.len())..]);
        if let Err(invalid) = parse(&damaged, &[]) {
            prop_assert!(invalid.to_string().starts_with("error[SQ"));
        }
    }
}

#[test]
fn the_pipeline_in_the_readme_is_valid() {
    let readme = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../README.md")).unwrap();
    let (_, rest) = readme.split_once("```toml\n").unwrap();
    let (file, _) = rest.split_once("```").unwrap();
    assert!(parse(file, &[]).is_ok(), "{:#?}", listed(&invalid(file, &[])));
}

#[test]
fn a_mistyped_source_section_gets_its_name() {
    let found = listed(&invalid("name = 'a'\n[sorce.s]\ntype = 'stdin'", &[]));
    assert!(found.iter().any(|it| it.contains("unknown key `sorce`") && it.contains("mean `source`?")), "{found:#?}");

    let found = listed(&invalid("name = 'a'\nsource = 1", &[]));
    assert!(found.iter().any(|it| it.starts_with("2:") && it.contains("`source`")), "{found:#?}");
}
