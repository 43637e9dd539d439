//! A pipeline keeps the revision of SQL that has written its state.

use std::fs;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const FILE: &str = r#"name = "t"
deploy = { keep_old = "1ms" }
spout.sales = { type = "file", path = "FOLDER/in.jsonl", follow = true, fields = { cents = "int" } }
bolt.totals = { sql = "SELECT sum(ceil(cents * 1.1))::int AS total FROM sales" }
sink.out = { type = "file", input = "totals", path = "FOLDER/out.jsonl" }
"#;

#[test]
fn updates_keep_the_revision_until_a_rebuild() {
    let cluster = Whole::start(1, 2);
    let folder = cluster.folder();
    let text = FILE.replace("FOLDER", folder.to_str().unwrap());
    fs::write(folder.join("in.jsonl"), "{\"cents\":100}\n").unwrap();

    let warns = |command: &[&str], text: &str| {
        let file = folder.join("t.toml");
        fs::write(&file, text).unwrap();

        let output = cluster.squall(&[command, &[file.to_str().unwrap()]].concat());
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{printed}");
        printed.contains("keeps the SQL rules")
    };
    let await_total = |total: u32| {
        wait_for("the total", || {
            let output = fs::read_to_string(folder.join("out.jsonl")).unwrap_or_default();
            if output.ends_with(&format!(":{total}}}\n")) { Ok(()) } else { Err(output) }
        });
    };

    assert!(!warns(&["apply"], &format!("sql_revision = 1\n{text}")));
    await_total(111);
    assert!(warns(&["plan", "submit", "--update"], &text));
    assert!(warns(&["apply"], &text));
    let notes = || cluster.json(&["status"]).unwrap()["notes"].to_string();
    assert!(notes().contains("t: `totals` keeps the SQL rules"), "{}", notes());

    assert!(!warns(&["apply", "--rebuild"], &text));
    await_total(110);
    assert_eq!(notes(), "[]");
    assert!(!warns(&["plan", "submit", "--update"], &text));
}
