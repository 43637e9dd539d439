//! The fields that `squall sql` infers, and the options that replace its guesses.

use std::fs::{self, File};
use std::io::Read as _;

use crate::pipeline::Folder;
use crate::sql::{output, sql};

pub fn folder(files: &[(&str, &str)]) -> Folder {
    let folder = Folder::with(&[]);
    for (name, text) in files {
        fs::create_dir_all(folder.path(name).parent().unwrap()).unwrap();
        folder.write(name, text);
    }
    folder
}

/// Checks the rows of a result, with spaces between them, and returns the messages.
#[track_caller]
pub fn check(folder: &Folder, query: &str, expected: &str) -> String {
    let (rows, messages) = output(&mut sql(folder, "-o csv", query), 0);
    assert_eq!(Vec::from_iter(rows.lines().skip(1)).join(" "), expected, "{query}\n{messages}");
    messages
}

#[track_caller]
pub fn refuse(folder: &Folder, query: &str, cause: &str) {
    let (_, error) = output(&mut sql(folder, "-o json", query), 2);
    assert!(error.contains(cause), "{query}\n{error}");
}

/// Returns 1,100 copies of a line, whose `~` is padded so that they exceed 1 MiB.
pub fn long(line: &str) -> String {
    line.replace('~', &"x".repeat(1_000)).repeat(1_100)
}

#[test]
fn a_name_works_as_the_input_writes_it() {
    let folder = folder(&[
        ("a.csv", "Tax %,Tax,Net Price,Größe,Цена,数量,मूल्य,Tag,tag\n1,2,3,4,5,6,7,8,9\n"),
        ("a.jsonl", r#"{"_key":"x","key":2,"user":{"id":3},"user_id":4,"createdBy":5,"@t":6}"#),
    ]);
    check(&folder, "SELECT tax, tax_2, net_price, groesse, цена, 数量, tag FROM 'a.csv'", "2,1,3,4,5,6,9");
    check(&folder, r#"SELECT "Tax %", "Tax", tax, a."Net Price", Größe, ЦЕНА, "मूल्य" FROM 'a.csv'"#, "1,2,2,3,4,5,7");
    check(&folder, r#"SELECT "Tag", "tag" FROM 'a.csv'"#, "8,9");
    check(&folder, r#"SELECT sum(net_price) AS "Net Price" FROM 'a.csv' ORDER BY "Net Price""#, "3");
    check(&folder, r#"SELECT _key, key, "user.id", user_id, createdBy, "@t" FROM 'a.jsonl'"#, "x,2,3,4,5,6");

    let query = r#"SELECT "Цена", sum("Tax %") AS t FROM 'a.csv' GROUP BY ALL"#;
    output(&mut sql(&folder, "--save saved.toml", query), 0);
    assert_eq!(folder.run("run saved.toml", 0).0, "{\"Цена\":5,\"t\":1}\n");
    folder.run("new made --from a.csv", 0);
    folder.run("run made.toml", 0);
}

#[test]
fn numbers_and_dates_keep_their_values() {
    for (values, select, expected, note) in [
        ("+2.5 -7 +11", "max(v)", "11", ""),
        ("+4930 +331", "max(v::text)", "+4930", "`v` is text"),
        ("0.1 0.2", "sum(v)", "0.3", ""),
        ("\"2,000.25\" 30", "sum(v)", "2030.25", ""),
        ("\"2,000\" 30", "min(v::text)", "\"2,000\"", "ambiguous numbers"),
        ("1.2 1.20", "count(DISTINCT v)", "1", "drops the last zero"),
        ("2025-06-07", "v", "2025-06-07", ""),
        ("11/30/2024 02/01/2025", "max(v)", "2025-02-01", ""),
        ("30.11.2024 02.01.2025", "max(v)", "2025-01-02", ""),
        ("11/30/2024 30/11/2024", "count(v)", "2", "ambiguous dates"),
    ] {
        let rows = String::from_iter(values.split(' ').map(|value| format!("1,{value}\n")));
        let folder = folder(&[("a.csv", &format!("k,v\n{rows}"))]);
        let notes = check(&folder, &format!("SELECT {select} FROM 'a.csv'"), expected);
        assert!(notes.contains(note), "{values}: {notes}");
    }
}

#[test]
fn the_last_record_counts_like_the_first() {
    let csv = format!("pad,empty,code,gap,part,zip\n{}x,8,3E2,N/A,0.5,01\nx,70,5,1,1,1\n", long("~,,5,1,1,1\n"));
    let json = long("{\"pad\":\"~\",\"n\":9}\n") + "{\"pad\":[],\"n\":\"10\",\"cause\":\"full\"}\n";
    let log = long("pad=~ n=1\n") + "pad=x n=1 took=3\n";
    let folder = folder(&[("a.csv", &csv), ("a.jsonl", &json), ("a.log", &log)]);
    fs::write(folder.path("latin.csv"), [b"t,n\n", long("~,1\n").as_bytes(), b"\xe9,2\n"].concat()).unwrap();

    check(
        &folder,
        "SELECT max(empty), min(code::text), sum(gap), sum(part), min(zip::text) FROM 'a.csv'",
        "70,3E2,1101,1101.5,01",
    );
    check(&folder, "SELECT sum(empty) FROM 'a.csv'", "78");
    refuse(&folder, "SELECT sum(code) FROM 'a.csv'", "`code` is text because of");
    check(&folder, "SELECT * FROM 'a.jsonl' WHERE n > 9", "[],10,full");
    check(&folder, "SELECT sum(took) FROM 'a.log'", "3");
    let (_, error) = output(&mut sql(&folder, "-o csv", "SELECT t FROM 'latin.csv' WHERE n = 2"), 1);
    assert!(error.contains("latin.csv:1102") && error.contains("set `encoding`"), "{error}");
    check(&folder, "SELECT t FROM read_csv('latin.csv', encoding => 'windows-1252') WHERE n = 2", "é");

    let piped = |name, query, code| {
        output(sql(&folder, "-o csv --emit final", query).stdin(File::open(folder.path(name)).unwrap()), code)
    };
    assert!(piped("a.csv", "SELECT max(empty) FROM stdin", 1).1.contains("\"empty\" is read as text"));
    assert!(piped("a.log", "SELECT * FROM stdin WHERE n = 0", 0).1.contains("\"took\" first appears"));
    assert_eq!(piped("a.csv", "SELECT max(empty) FROM read_csv('-', types => {'empty': 'int'})", 0).0, "max\n70\n");
}

#[test]
fn a_pipe_gets_the_notes_of_records_after_its_sample() {
    let json = long("{\"pad\":\"~\",\"t\":\"23:59\",\"n\":1}\n").repeat(2) + "{\"t\":\"9:05\",\"N\":60}\n";
    let folder = folder(&[("a.jsonl", &json)]);

    let piped = |query, code| {
        output(sql(&folder, "-o csv --emit final", query).stdin(File::open(folder.path("a.jsonl")).unwrap()), code).1
    };

    let notes = piped("SELECT count(t), sum(n) FROM stdin", 0);
    assert!(notes.contains("`t` is text, but has times") && notes.contains("are separate fields"), "{notes}");

    let error = piped("SELECT max(t) FROM stdin", 1);
    assert!(error.contains("CAST(t AS interval)") && error.contains("may be wrong"), "{error}");
}

#[test]
fn describe_prints_the_notes() {
    let folder = folder(&[("a.csv", "n,day\n1,25-Dec-25\n")]);
    assert!(check(&folder, "DESCRIBE 'a.csv'", "n,int day,text").contains("\"%d-%b-%y\""));
}

#[test]
fn all_files_of_a_folder_count() {
    let folder = folder(&[
        ("days/00.csv", "k,n\n"),
        ("days/99.csv", "N,K,extra\n30,a,1\n"),
        ("logs/a.csv", "n\n1\n"),
        ("logs/a.csv.1", "n\n2\n"),
        ("logs/notes.txt", "none\n"),
        ("mixed/a.csv", "k;n\na;0,5\n"),
        ("mixed/b.csv", "k,n\na,1.250\n"),
        ("units/a.csv", "t,n\ns,V\n1,2\n"),
        ("units/b.csv", "t,n\n3,4\n"),
        ("coded/b.csv", "k,n\né,1\n"),
    ]);
    (10..22).for_each(|day| folder.write(&format!("days/{day}.csv"), "k,n\na,4\n"));
    let mut gzip = Vec::new();
    flate2::read::GzEncoder::new(&b"n\n4\n"[..], flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
    fs::write(folder.path("logs/a.csv.2.gz"), gzip).unwrap();
    fs::write(folder.path("coded/a.csv"), b"k,n\n\xe9,1\n").unwrap();

    check(&folder, "SELECT max(n), sum(extra) FROM 'days/'", "30,1");
    assert!(check(&folder, "SELECT sum(n) FROM 'logs/'", "7").contains("notes.txt"));
    refuse(&folder, "SELECT sum(n) FROM 'mixed/'", "ambiguous numbers");
    refuse(&folder, "SELECT sum(n) FROM 'units/'", "set `skip_rows_after_header` to 1");
    let (_, error) = output(&mut sql(&folder, "-o csv", "SELECT k FROM 'coded/'"), 1);
    assert!(error.contains("coded/a.csv:2") && error.contains("set `encoding`"), "{error}");
}

#[test]
fn the_names_of_partitions_are_columns() {
    for (extension, text) in [("csv", "n\n1\n"), ("jsonl", "{\"n\":1}\n")] {
        let names = ["month=09/city=S%C3%A8te", "month=10/city=__HIVE_DEFAULT_PARTITION__"]
            .map(|it| format!("t/{it}/a.{extension}"));
        let folder = folder(&[(&names[0], text), (&names[1], text), ("t/README", "about")]);
        check(&folder, "SELECT * FROM 't/' ORDER BY month", "1,9,Sète 1,10,");
        assert_eq!(check(&folder, "SELECT n FROM 't/*/*/*' WHERE month > 9", "1"), "");
    }
}

#[test]
fn a_query_sets_the_options_of_a_file() {
    let folder = folder(&[("a.txt", "1:2\n03/04/2025:7\n"), ("b.json", r#"{"ok":1,"rows":[{"n":"4"},{"n":"x"}]}"#)]);
    folder.write("d.csv", "Stock,north\nk,n\nname,count\na,1\n");
    fs::write(folder.path("c.csv"), b"\xe8\xec\xff\tn\n\xff\t1,5\n").unwrap();

    for (call, expected) in [
        ("read_csv('a.txt', header => true, delimiter => ':', date_format => '%d/%m/%Y')", "2025-04-03,7"),
        ("READ_CSV('a.txt', sep=':', names=['a', 'b'], types={'b': 'DOUBLE'}) t WHERE t.a = '1'", "1,2.0"),
        (
            "read_csv('c.csv', encoding := 'windows-1251', delim = '\\t', decimal_separator = ',') WHERE имя = 'я'",
            "я,1.5",
        ),
        ("read_csv('c.csv', header => false, encoding => 'cp1251') LIMIT 1", "имя,n"),
        ("read_json('b.json', records => 'rows', null_values => 'x', types => {n: int}) WHERE n > 3", "4"),
        ("read_lines('a.txt') LIMIT 1", "1:2"),
        ("read_csv('d.csv', skip => 1, skip_rows_after_header => 1)", "a,1"),
    ] {
        check(&folder, &format!("SELECT * FROM {call}"), expected);
    }
    for (options, cause) in [
        ("heading => true", "unknown option"),
        ("delimiter => '::'", "one character"),
        ("skip_rows => 'all'", "a number of rows"),
        ("skip_rows => 9", "no rows after"),
        ("encoding => 'klingon'", "unknown encoding"),
        ("types => {'nope': 'int'}", "unknown column"),
        ("types => {'a': 'money'}", "unknown type"),
        ("date_format => '%d'", "invalid `date_format`"),
    ] {
        refuse(&folder, &format!("SELECT * FROM read_csv('a.txt', {options})"), cause);
    }
}

#[test]
fn case_is_ignored_in_any_script() {
    let folder = folder(&[("a.csv", "Цена,Οδός\n1,a\n2,a\n")]);

    check(
        &folder,
        "SELECT ΟΔΌΣ, sum(Цена + цена + ЦЕНА) AS Итог FROM 'a.csv' GROUP BY οδός HAVING ИТОГ > 0 ORDER BY итог",
        "a,9",
    );
    check(&folder, "WITH Т AS (SELECT 1 AS Äb, 2 AS äb) SELECT ÄB, т.äB FROM т", "1,2");
    check(&folder, "SELECT цена * 0 AS Цена, count(*) FROM 'a.csv' GROUP BY Цена", "0,2");
}

#[test]
fn a_run_that_is_repeated_prints_each_row_once() {
    let start = format!("pad,n\n{}", long("~,1\n").repeat(2));
    let folder = folder(&[("same.csv", &format!("{start}x,3\n")), ("wider.csv", &format!("{start}x,0.5\n"))]);

    assert_eq!(check(&folder, "SELECT n / 2 FROM 'wider.csv'", &("0.5 ".repeat(2_200) + "0.25")), "");
    output(&mut sql(&folder, "", "COPY (SELECT n / 2 AS h FROM 'wider.csv') TO 'out.csv'"), 0);
    check(&folder, "SELECT count(*), sum(h) FROM 'out.csv'", "2201,1100.25");

    // These results are too large to be withheld.
    for (file, first) in [("same", "0,"), ("wider", "0.5,")] {
        let query = format!("SELECT n / 2, repeat(pad, 17) FROM '{file}.csv'");
        let (rows, messages) = output(&mut sql(&folder, "-o csv", &query), 0);
        assert_eq!(rows.lines().filter(|row| row.starts_with(first)).count(), 2_200);
        assert_eq!((rows.lines().count(), messages.as_str()), (2_202, ""));
    }
}
