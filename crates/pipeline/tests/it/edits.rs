//! The classification of edits.

mod change_rows;
mod facts;
mod implied;
mod rebuilds;
mod resets;
mod results;
mod starts;
mod upgrades;

use std::collections::BTreeMap;

use squall_control::edit::{Choices, PLAN, Plan, Review, UnsafeEdit, review, review_rollback};
use squall_types::topology::Topology;

use crate::valid;

/// Running totals over a log.
const LOG: &str = r#"name = "t"
[params]
least = 0
[spout.sales]
type = "kafka"
brokers = "a:9092"
topic = "sales"
fields = { shop = "text", cents = "int" }
[bolt.totals]
sql = "SELECT shop, sum(cents) AS total FROM sales WHERE cents > $least GROUP BY shop"
[sink.out]
type = "postgres"
url = "postgres://u:first@h/shop"
input = "totals"
table = "totals"
key = ["shop"]
"#;

/// A filtered copy of a table, and totals over it.
const CDC: &str = r#"name = "t"
[spout.sales]
type = "postgres-cdc"
url = "postgres://u:first@h/shop"
table = "sales"
key = ["id"]
fields = { id = "int", shop = "text", cents = "int" }
[bolt.small]
sql = "SELECT * FROM sales WHERE cents < 40"
[bolt.totals]
sql = "SELECT shop, sum(cents) AS total FROM small GROUP BY shop"
[sink.out]
type = "postgres"
url = "postgres://u:first@h/shop"
input = "totals"
table = "totals"
key = ["shop"]
"#;

fn sink(name: &str, input: &str, key: &str) -> String {
    let url = "postgres://u@h/shop";
    format!("[sink.{name}]\ntype = 'postgres'\nurl = '{url}'\ninput = '{input}'\ntable = '{name}'\nkey = ['{key}']\n")
}

/// A deployed version.
struct Version {
    plan: Plan,
    topology: Topology,
}

impl Version {
    fn of(text: &str) -> Self {
        let topology = valid(text, &[]).local(2, true).unwrap().topology().clone();
        Self { plan: PLAN.get(&topology.config).unwrap(), topology }
    }

    /// Reviews an edit that must not be rebuilt.
    fn review(&self, text: &str, reset: &[&str]) -> Result<(Review, Self), UnsafeEdit> {
        let new = Self::of(text);
        let reset: Vec<_> = reset.iter().map(|name| (*name).to_owned()).collect();
        let review = review(&self.plan, &new.plan, Choices { reset: &reset, from_now_on: true, ..Choices::default() })?;

        let mut description = new.topology.validate().unwrap().describe();
        review.write(&mut description);
        let topology: Topology = serde_json::from_value(description).unwrap();
        Ok((review, Self { plan: PLAN.get(&topology.config).unwrap(), topology }))
    }

    /// Applies an edit that must be accepted, and whose state must fit.
    #[track_caller]
    fn edit(&self, text: &str, reset: &[&str]) -> (Review, Self) {
        let (review, new) = self.review(text, reset).unwrap_or_else(|refusal| panic!("{refusal}"));

        let checked = |version: &Self| version.topology.clone().validate().unwrap();
        let level = squall_control::Supported::STORED_NAMES;
        squall_control::takes_over(&"t".parse().unwrap(), &checked(self), &checked(&new), level).unwrap();
        (review, new)
    }

    /// Asserts that an edit is refused for `cause`, and is accepted with the resets that the refusal names.
    #[track_caller]
    fn refuses(&self, text: &str, cause: &str, expected_reset: &[&str]) {
        let refusal = self.review(text, &[]).err().expect("the edit is accepted");
        assert!(refusal.to_string().contains(cause), "{refusal}");

        let UnsafeEdit::NeedsRebuild { reset, .. } = &refusal else { panic!("{refusal}") };
        assert_eq!(reset.components, expected_reset, "{refusal}");
        self.edit(text, expected_reset);
    }

    /// Returns the stored name of each runtime component, by ID.
    fn stored(&self) -> BTreeMap<&str, &str> {
        self.topology.components.iter().map(|it| (it.id.as_str(), it.stored_name())).collect()
    }

    fn stored_names(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.stored().into_values().collect();
        names.sort_unstable();
        names
    }
}

#[test]
fn spelling_secrets_servers_and_placement_change_nothing() {
    for text in [LOG, CDC] {
        let edited = text
            .replace("SELECT shop, sum(cents)", "select SHOP , /* all */ SUM(cents)")
            .replace("u:first@h", "other:second@standby")
            .replace("a:9092", "b:9092")
            .replace("[bolt.totals]", "# totals\n[bolt.totals]\nparallelism = 3\non_error = 'fail'")
            .replace("table = \"totals\"", "table = 'public.totals'");
        let (review, _) = Version::of(text).edit(&edited, &[]);
        assert!(review.is_unchanged && review.notes().is_empty(), "{:?}", review.notes());

        let hidden = text.replace("\"postgres://u:first@h/shop\"", "{ env = 'SQUALL_SECRET_URL' }");
        assert!(Version::of(text).edit(&hidden, &[]).0.is_unchanged);
    }
}

#[test]
fn a_database_is_recognised_in_both_forms_of_a_url() {
    let with = |database| CDC.replacen("postgres://u:first@h/shop", &format!("host=h dbname={database}"), 1);

    assert!(Version::of(CDC).edit(&with("shop"), &[]).0.is_unchanged);
    assert!(Version::of(CDC).review(&with("other"), &[]).is_err());
}

#[test]
fn a_plan_holds_no_secret() {
    for url in ["u:hunter2@h/shop", "h/shop?password=hunter2", "h/shop?password=x%2Fhunter2"] {
        let plan = Version::of(&CDC.replace("u:first@h/shop", url)).plan;
        assert!(!serde_json::to_string(&plan).unwrap().contains("hunter2"), "{url}");
        assert_eq!(plan.nodes[0].logic, Version::of(CDC).plan.nodes[0].logic);
    }
}

#[test]
fn edits_over_a_log_apply_from_now_on() {
    let old = Version::of(LOG);
    let filtered = "[bolt.large]\nsql = 'SELECT * FROM totals WHERE total > 9'\n";

    for (text, outputs) in [
        (LOG.replace("least = 0", "least = 5"), ["out"]),
        (LOG.replace("AS total", "AS total, count(*) AS n"), ["out"]),
        (LOG.replace("table = \"totals\"", "table = 'other'"), ["out"]),
        (LOG.to_owned() + &sink("copy", "totals", "shop"), ["copy"]),
        (LOG.to_owned() + filtered + &sink("copy", "large", "shop"), ["copy"]),
    ] {
        let (review, _) = old.edit(&text, &[]);
        assert_eq!(review.from_now_on, outputs, "{text}");
    }
}

#[test]
fn a_new_or_changed_reader_of_an_updating_result_is_refused() {
    let old = Version::of(CDC);
    let count =
        "[bolt.n]\nsql = 'SELECT shop, count(*) AS n FROM sales GROUP BY shop'\n".to_owned() + &sink("c", "n", "shop");

    old.refuses(&(CDC.to_owned() + &count), "`n` would start empty, but `sales`", &["sales"]);
    old.refuses(&(CDC.to_owned() + &sink("copy", "sales", "id")), "`copy` would start empty", &["sales"]);
    old.refuses(&format!("{CDC}[view.v]\ntype = 'table'\ninput = 'totals'"), "`v` would start empty", &["sales"]);
    old.refuses(&CDC.replace("cents < 40", "cents > 20"), "`small` or its input has changed", &["sales"]);
    old.refuses(&CDC.replace("FROM small", "FROM sales"), "`totals` or its input has changed", &["sales"]);
    old.refuses(&CDC.replace("table = \"totals\"", "table = 'other'"), "`out` would start empty", &["sales"]);
    old.refuses(
        &CDC.replace("cents = \"int\"", "cents = 'int', more = 'int'"),
        "source `sales` have changed",
        &["sales"],
    );
    old.refuses(&CDC.replace("table = \"sales\"", "table = 'refunds'"), "`small` or its input has changed", &["sales"]);
    old.refuses(&CDC.replacen("h/shop", "h/staging", 1), "`small` or its input has changed", &["sales"]);

    let refusal = old.review(CDC, &["totals"]).err().unwrap();
    assert!(refusal.to_string().contains("`totals` would start empty, but `small`"), "{refusal}");
    assert!(refusal.next_step().contains("--reset sales, which"), "{}", refusal.next_step());
}

#[test]
fn a_condition_on_totals_cannot_change_before_a_sink_that_deletes() {
    let having = |limit: u8| {
        LOG.replace("BY shop", "BY shop HAVING sum(cents) < $most")
            .replace("least = 0", &format!("least = 0\nmost = {limit}"))
    };
    let old = Version::of(&having(10));

    old.refuses(&having(2), "`out` would keep rows", &["out"]);
    Version::of(LOG).refuses(&having(2), "`out` would keep rows", &["out"]);
    old.edit(&having(10).replace("least = 0", "least = 1"), &[]);
    old.edit(LOG, &[]);

    let appended = |limit| {
        having(limit).split("[sink").next().unwrap().to_owned() + "[sink.out]\ntype = 'stdout'\ninput = 'totals'"
    };
    Version::of(&appended(10)).edit(&appended(2), &[]);
}

#[test]
fn a_step_that_removals_pass_cannot_change_inside_a_query() {
    let with = |sql: &str| {
        let head = LOG.split("[bolt").next().unwrap();
        format!("{head}[bolt.q]\nsql = '{sql}'\n[sink.out]\ntype = 'stdout'\ninput = 'q'\nformat = 'debezium-json'")
    };
    let above = "SELECT shop, cents FROM sales WHERE cents > (SELECT avg(cents) FROM sales)";
    let top = "SELECT shop, cents FROM (SELECT *, row_number() OVER (ORDER BY cents DESC) AS rank FROM sales WHERE cents > 0) \
               WHERE rank <= 2";
    let latest =
        "SELECT * FROM (SELECT DISTINCT ON (shop) shop, cents FROM sales ORDER BY shop, cents) WHERE cents > $least";

    for (old, new) in [
        (with(above), with(&above.replace('>', "<"))),
        (with(top), with(&format!("{top} AND cents + rank < 50"))),
        (with(top), with(&top.replace("shop, cents FROM", "shop, cents * 2 AS cents FROM"))),
        (with(latest), with(latest).replace("least = 0", "least = 1")),
    ] {
        Version::of(&old).refuses(&new, "`out` would keep rows", &["q"]);
    }

    // This filter comes before the ranks, so no removal passes it.
    Version::of(&with(top)).edit(&with(&top.replace("cents > 0", "cents > 5")), &[]);
}

#[test]
fn an_aggregate_over_running_totals_cannot_start_late() {
    let filtered = "[bolt.large]\nsql = 'SELECT * FROM totals WHERE total > 9'\n";
    let sum = |input| format!("[bolt.n]\nsql = 'SELECT total, count(*) AS n FROM {input} GROUP BY total'\n");

    for added in [sum("totals"), filtered.to_owned() + &sum("large")] {
        let text = LOG.to_owned() + &added + &sink("c", "n", "total");
        Version::of(LOG).refuses(&text, "`n` would start empty, but `totals`", &["totals"]);
    }
}

#[test]
fn parts_that_share_no_history_can_be_added_and_removed() {
    let other = "[spout.a]\ntype = 'postgres-cdc'\nurl = 'postgres://u:first@h/shop'\ntable = 'a'\nkey = ['id']\n\
                 fields = { id = 'int' }\n";
    let (review, both) = Version::of(CDC).edit(&(CDC.to_owned() + other + &sink("copy", "a", "id")), &[]);
    assert_eq!(review.notes(), [""; 0]);

    let (review, _) = both.edit(CDC, &[]);
    assert_eq!(review.notes(), [""; 0]);
}

#[test]
fn renamed_components_keep_their_stored_names_through_further_edits() {
    for text in [LOG, CDC] {
        let first = Version::of(text);
        let rename = |source: &str, bolt: &str| {
            text.replace("spout.sales", &format!("spout.{source}"))
                .replace("FROM sales", &format!("FROM {source}"))
                .replace("bolt.totals", &format!("bolt.{bolt}"))
                .replace("input = \"totals\"", &format!("input = '{bolt}'"))
                .replace("sink.out", "sink.table_of_totals")
        };

        let (review, second) = first.edit(&rename("orders", "sums"), &[]);
        assert!(review.is_unchanged && review.renamed.len() == 3, "{:?}", review.notes());
        assert_eq!(second.stored_names(), first.stored_names());

        let (_, third) = second.edit(&rename("z", "per_shop"), &[]);
        let (_, fourth) = third.edit(&rename("z", "per_shop"), &[]);
        assert_eq!(fourth.stored_names(), first.stored_names());
        review_rollback(&fourth.plan, &first.plan).unwrap();
    }
}

#[test]
fn a_shared_reader_keeps_its_position_when_its_first_source_is_renamed() {
    let with = |name: &str| {
        let source = "type = 'postgres-cdc'\nurl = 'postgres://u:first@h/shop'\ntable = 'a'\nkey = ['id']\nfields = { id = 'int' }";
        format!("{CDC}[spout.{name}]\n{source}\n{}", sink("copy", name, "id"))
    };

    let (_, renamed) = Version::of(&with("a")).edit(&with("z"), &[]);
    assert_eq!(renamed.stored()["sales.source"], "a.source");

    let (_, reset) = renamed.edit(&with("z"), &["sales"]);
    assert_eq!((reset.stored()["sales.source"], reset.stored()["z"]), ("a.source.reset1", "a"));
}

#[test]
fn a_replaced_source_cannot_read_into_kept_state() {
    let old = Version::of(LOG);
    let moved = LOG.replace("topic = \"sales\"", "topic = 'sales2'");
    old.refuses(&moved, "rows could count twice", &["sales"]);

    let (_, new) = old.edit(&moved.replace("[bolt", "start = 'latest'\n[bolt"), &[]);
    assert_eq!((new.stored()["sales"], new.stored()["totals"]), ("sales.reset1", "totals"));

    let with = |topic: &str| {
        let source = format!(
            "type = 'kafka'\nbrokers = 'a:9092'\ntopic = '{topic}'\nfields = {{ shop = 'text', cents = 'int' }}"
        );
        let union = "FROM (SELECT * FROM sales UNION ALL SELECT * FROM more) AS both_inputs";
        LOG.replace("FROM sales", union) + "[spout.more]\n" + &source
    };
    old.refuses(&with("sales"), "`more` would read its input from the start", &["sales", "more"]);
    old.review(&with("refunds"), &[]).unwrap();
}

#[test]
fn a_replaced_bolt_cannot_overwrite_totals() {
    let old = Version::of(LOG);
    let renamed = LOG.replace("bolt.totals", "bolt.taxed").replace("input = \"totals\"", "input = 'taxed'");

    let taxed = renamed.replace("sum(cents)", "sum(cents * 2)");
    old.refuses(&taxed, "`taxed` would start without the state of `totals`", &["taxed"]);
    old.edit(&taxed.replace("table = \"totals\"", "table = 'taxed'"), &[]);

    // The key is needed because the definition changes too. It stays harmless afterwards.
    let filtered = renamed.replace("cents > $least", "cents > 7");
    assert!(old.review(&filtered, &[]).err().unwrap().next_step().contains("renamed_from = \"totals\""));
    let declared = filtered.replace("[bolt.taxed]", "[bolt.taxed]\nrenamed_from = 'totals'");
    let (_, new) = old.edit(&declared, &[]);
    assert_eq!(new.edit(&declared, &[]).1.stored()["taxed"], "totals");

    let misspelt = old.review(&declared.replace("= 'totals'", "= 'total'"), &[]);
    assert!(matches!(misspelt, Err(UnsafeEdit::UnknownRename { .. })));
}

#[test]
fn an_ambiguous_rename_must_be_declared() {
    let text = |first: &str, second: &str, keys: &str| {
        let source = "type = 'kafka'\nbrokers = 'a:9092'\ntopic = 'sales'\nfields = { shop = 'text' }";
        let sinks = sink("x", first, "shop") + &sink("y", second, "shop");
        format!("name = 't'\n[spout.{first}]\n{keys}\n{source}\n[spout.{second}]\n{source}\n{sinks}")
    };
    let old = Version::of(&text("a", "b", ""));

    assert!(matches!(old.review(&text("c", "d", ""), &[]), Err(UnsafeEdit::AmbiguousRename { .. })));
    let (_, new) = old.edit(&text("c", "d", "renamed_from = 'b'"), &[]);
    assert_eq!((new.stored()["c"], new.stored()["d"]), ("b", "a"));

    // The old name of a renamed component is free for a new one, which must not find the old positions.
    let (_, reused) =
        new.edit(&(text("c", "d", "") + "[spout.a]\ntype = 'generator'\nfields.n.type = 'sequence'"), &[]);
    assert_eq!(reused.stored()["a"], "a.new1");
}

#[test]
fn a_reset_empties_everything_downstream_except_for_staged_output() {
    let old = Version::of(CDC);
    let (review, new) = old.edit(&CDC.replace("sum(cents)", "max(cents)"), &["sales"]);

    assert_eq!(review.reset, ["sales", "small", "totals", "out"]);
    let unchanged: Vec<_> = new.stored().into_iter().filter(|(id, stored)| id == stored).collect();
    assert_eq!(unchanged, [("out", "out")]);
    assert!(review.resets("totals") && review.resets("sales.source") && !review.resets("totals2"));

    assert!(review_rollback(&new.plan, &old.plan).is_err());
    assert_eq!(new.edit(CDC, &["sales"]).1.stored()["totals"], "totals.reset2");
    assert!(old.review(CDC, &["sale"]).err().unwrap().next_step().contains("did you mean `sales`"));
}

#[test]
fn a_rollback_cannot_bring_back_a_sink_that_has_missed_changes() {
    let old = Version::of(&(CDC.to_owned() + &sink("copy", "sales", "id")));
    let (_, new) = old.edit(CDC, &[]);

    let refusal = review_rollback(&new.plan, &old.plan).unwrap_err();
    assert!(refusal.to_string().contains("`copy` would start empty"), "{refusal}");
}

#[test]
fn the_contents_of_a_lookup_table_are_part_of_a_query() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("shops.csv");
    let table = format!("[table.shops]\ntype = 'file'\npath = {path:?}\nfields = {{ name = 'text', city = 'text' }}\n");
    let text = CDC.replace("* FROM sales WHERE", "id, city AS shop, cents FROM sales JOIN shops ON shop = name WHERE")
        + &table;

    std::fs::write(&path, "name,city\na,Oslo\n").unwrap();
    let old = Version::of(&text);
    assert!(old.edit(&text, &[]).0.is_unchanged);

    std::fs::write(&path, "name,city\na,Rome\n").unwrap();
    old.refuses(&text, "`small` or its input has changed", &["sales"]);
}

#[test]
fn a_source_can_follow_a_renamed_column_or_a_wider_pattern_but_not_gain_a_key() {
    let followed = CDC.replace("cents = \"int\"", "cents = { type = 'int', path = 'amount' }");
    assert!(Version::of(CDC).edit(&followed, &[]).0.is_unchanged);

    let files = |path: &str| {
        LOG.replace(
            "type = \"kafka\"\nbrokers = \"a:9092\"\ntopic = \"sales\"",
            &format!("type = 'file'\npath = '{path}'"),
        )
    };
    let old = Version::of(&files("in/a*.jsonl"));
    assert_eq!(old.edit(&files("in/*.jsonl"), &[]).1.stored()["sales"], "sales");
    old.refuses(&files("copy/a*.jsonl"), "rows could count twice", &["sales"]);

    Version::of(LOG).refuses(&LOG.replace("[bolt", "key = ['shop']\n[bolt"), "source `sales` have changed", &["sales"]);
}

#[test]
fn a_number_is_part_of_a_query_even_if_its_name_suggests_a_secret() {
    let text = |value: u8| CDC.replace("< 40", "< $max_tokens") + &format!("[params]\nmax_tokens = {value}");
    Version::of(&text(1)).refuses(&text(2), "`small` or its input has changed", &["sales"]);
}

#[test]
fn the_stored_form_of_a_plan_is_fixed() {
    // The hash of all options is compared only within a release. Open choices have their own test.
    let plan = Plan {
        options: None,
        meaning: None,
        open_choices: squall_control::edit::OpenChoices::default(),
        ..Version::of(CDC).plan
    };
    let json = serde_json::to_string(&plan).unwrap();
    let expected = concat!(
        r#"{"has_checkpoints":true,"nodes":["#,
        r#"{"name":"sales","role":"source","kind":"postgres-cdc","target":"sales","database":"shop","#,
        r#""logic":"0d98fcb2ea3e59dc","output":"changes","state_versions":{"":842216815},"reads_history":true,"#,
        r#""reader":"sales","facts":{"history":"snapshot","initial":{"start":"earliest","options":{}}}},"#,
        r#"{"name":"small","role":"bolt","kind":"sql","logic":"300e21c9a44bf075","inputs":["sales"],"output":"changes"},"#,
        r#"{"name":"totals","role":"bolt","kind":"sql","logic":"10608d184818a474","inputs":["small"],"output":"changes","#,
        r#""is_stateful":true,"state_versions":{"":1472244666}},"#,
        r#"{"name":"out","role":"sink","kind":"postgres","target":"totals","database":"shop","logic":"2dd62aca543ee190","#,
        r#""inputs":["totals"],"output":"appends","state_versions":{".changes":0},"sink":{"writes":"upserts","#,
        r#""key":[0],"is_net":true,"reconciles":"totals by shop","follows_snapshots":true,"has_windows":false,"#,
        r#""remembers":"totals by shop text"},"facts":{"repeat":"replaces"},"columns":["shop","total"]}],"#,
        r#""sql_revision":3,"sql_values":4,"#,
        r#""has_facts":true,"can_shadow":true,"implies_results":true}"#,
    );
    assert_eq!(json, expected);
}
