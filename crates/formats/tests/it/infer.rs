//! Inference of options from samples.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use squall_formats::{infer, infer_stream, read_all};

use crate::support::{read_in_pieces, rows};

/// Returns the inferred options as JSON and the notes, after checking that the options read the sample.
fn inferred(name: &str, content: &str, rows: usize) -> (String, Vec<String>) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join(name);
    std::fs::write(&path, content).expect("a sample");
    let sample = infer(&path).expect("a usable sample");
    assert_eq!(read_all(&path, &sample.options).expect("working options").len(), rows);
    let options = serde_json::to_string(&sample.options).expect("serializable options");
    (options.replace(",\"max_record_size\":\"16MiB\"", "").replace('"', "'"), sample.notes)
}

/// Returns the names of the inferred fields, the rows that they give, and the notes.
fn result(name: &str, content: impl AsRef<[u8]>) -> (String, Vec<String>, String) {
    let sample = infer_stream(std::io::Cursor::new(content.as_ref().to_vec()), name).expect("a usable sample");
    let names: Vec<&str> = sample.options.fields.iter().map(|(name, _)| name).collect();
    let mut decoder = squall_formats::Decoder::new(&sample.options, &Default::default()).expect("valid options");
    let batch = read_in_pieces(&mut decoder, content.as_ref(), usize::MAX).expect("readable input");
    (names.join(","), rows(&batch).iter().map(|row| row.replace('"', "'")).collect(), sample.notes.join("\n"))
}

#[track_caller]
fn check(content: impl AsRef<[u8]>, names: &str, rows: &[&str], note: &str) {
    let found = result("a.csv", content);
    assert_eq!((found.0.as_str(), found.1), (names, rows.iter().map(|&row| row.to_owned()).collect()), "{}", found.2);
    assert!(found.2.contains(note), "{}", found.2);
}

#[test]
fn json_is_flattened_and_typed() {
    let sample = r#"[{"n":1,"user":{"screenName":"a"},"at":"2026-01-01 10:00:00","tags":[],"time_us":1779719009132431},
        {"n":1.5,"user":null,"id":"12","big":18446744073709551616}]"#;
    let (options, notes) = inferred("sample", sample, 2);
    let expected = "{'format':'json','fields':{'n':{'type':'decimal','leading_zeros':false},\
        'user_screen_name':{'type':'text','path':['user.screenName']},\
        'at':'timestamp','tags':{'type':'list(json)','verbatim':true},'time_us':{'type':'timestamp','unit':'us'},'id':'text','big':'text'}}";
    assert_eq!(options, expected);
    assert!(matches!(&notes[..], [unit, big] if unit.contains("`unit`") && big.contains("`big` is text")));
}

#[test]
fn ambiguous_csv_columns_stay_text() {
    let sample = "Sales\n\nZip Code|Day|Price (€)|OK\n01234|03/04/2026|1,5|true\n75001|04/04/2026|2|FALSE\n";
    let (options, notes) = inferred("sample.txt", sample, 2);
    let expected = "{'format':'csv','fields':{'zip_code':'text','day':'text',\
        'price':{'type':'text','path':['Price (€)']},'ok':'bool'}}";
    assert_eq!(options, expected);
    assert!(
        matches!(&notes[..], [title, a, b] if title.contains("line 3") && a.contains("`format`") && b.contains("`decimal_separator`"))
    );
}

#[test]
fn latin_names_become_ascii() {
    let expected = "{'format':'csv','fields':{'cafe':{'type':'int','path':['Café'],'leading_zeros':false},\
        '名':{'type':'int','leading_zeros':false},\
        '前':{'type':'int','leading_zeros':false}}}";
    assert_eq!(inferred("a.csv", "Café,名,前\n1,2,3\n", 1).0, expected);
    check("Größe,Łódź,Ma\u{308}rz\n1,2,3\n", "groesse,lodz,maerz", &["1,2,3"], "");
}

#[test]
fn input_without_a_header_is_recognized() {
    let expected = "{'format':'csv','fields':{'column_1':{'type':'int','leading_zeros':false},'column_2':'text'},\
        'columns':['column_1','column_2']}";
    assert_eq!(inferred("a.csv", "1,a\n2,b\n", 2).0, expected);
    assert_eq!(inferred("a.log", "started\nslow, retrying\ndone\n", 3).0, "{'format':'text','fields':{'line':'text'}}");
}

#[test]
fn the_first_row_of_data_is_kept() {
    let unnamed = "column_1,column_2";
    check(
        "01.02.2026;-4,10\n02.02.2026;1.300,00\n",
        unnamed,
        &["'01.02.2026',-4.1", "'02.02.2026',1300.0"],
        "not a header",
    );
    check("tea;1,5\njam;2,5\n", unnamed, &["'tea',1.5", "'jam',2.5"], "not a header");
    check(
        "Ida,ida@example.org\nJo,jo@example.org\n",
        unnamed,
        &["'Ida','ida@example.org'", "'Jo','jo@example.org'"],
        "",
    );
    check("Ida,red\nJo,red\n", unnamed, &["'Ida','red'", "'Jo','red'"], "not a header");
    check("who,team\nIda,red,\nJo,blue,\n", "who,team", &["'Ida','red'", "'Jo','blue'"], "if it is data");
}

#[test]
fn titles_and_comments_are_not_the_header() {
    for title in ["# fields: k, n\n", "Stock, by shelf\n\n", "Stock, by shelf, final\n", "Stock,\n,\n"] {
        check(format!("{title}k,n\na,1\nb,2\n"), "k,n", &["'a',1", "'b',2"], "lines above it are skipped");
    }
    check("area,0-14\nnorth,12.5\n", "area,field_0_14", &["'north',12.5"], "");
}

#[test]
fn a_header_may_have_years_or_recur_in_concatenated_files() {
    check("area,2024,2025\nnorth,1.5,7\n", "area,field_2024,field_2025", &["'north',1.5,7"], "if it is data");
    let unnamed = "column_1,column_2,column_3";
    check("a,2024,2025\nb,2019,2020\n", unnamed, &["'a',2024,2025", "'b',2019,2020"], "not a header");
    check("\u{feff}k,n\na,1\n\u{feff}k,n\nb,2\n", "k,n", &["'a',1", "'b',2"], "");
}

#[test]
fn a_note_names_numbers_that_are_rounded_or_may_be_dates() {
    let notes = |values: &str| result("a.csv", format!("id,paid_at\n1,5e-1\n2,{values}\n")).2;
    assert!(["9007199254740993", "1234567890123456.789"].iter().all(|long| notes(long).contains("as decimal")));
    assert_eq!([notes("0.30000000000000004"), notes("1.50000000000000000000")], ["", ""]);
    check("id,paid_at\n1,46095.5\n", "id,paid_at", &["1,46095.5"], "a spreadsheet's date");
}

#[test]
fn repeated_and_unnamed_columns_are_declared() {
    check(",tag,n,tag,\nr,a,1,b,c\n", "field_1,tag_1,n,tag_2,field_5", &["'r','a',1,'b','c'"], "");
    check("Tag,tag,a b,A_B\n1,2,3,4\n", "tag_2,tag,a_b_2,a_b", &["1,2,3,4"], "");
}

#[test]
fn points_in_a_semicolon_file_are_not_assumed_to_be_decimal() {
    check("n;price\n2.400;0,75\n15;3\n", "n,price", &["2400,0.75", "15,3.0"], "decimal comma");
    check("k;n\na;2.400\nb;15\n", "k,n", &["'a','2.400'", "'b','15'"], "`n` has ambiguous numbers");
    check("x;n\n0.5;2.400\n", "x,n", &["0.5,2.4"], "");
    check("k,n\na,2.400\n", "k,n", &["'a',2.4"], "");
}

#[test]
fn grouped_digits_and_a_typographic_minus_keep_a_column_numeric() {
    check("k;n\na;4\u{a0}100,5\nb;\u{2212}0,25\n", "k,n", &["'a',4100.5", "'b',-0.25"], "decimal comma");
    check("k;n\na;4 100,5\nb;2\u{202f}000\n", "k,n", &["'a',4100.5", "'b',2000.0"], "decimal comma");
    check("m,n\n4'100.5,2\u{a0}000\n0.5,\u{2212}3\n", "m,n", &["4100.5,2000", "0.5,-3"], "");
    check("phone,code,n\n555 010 999,12.34 567,1\n", "phone,code,n", &["'555 010 999','12.34 567',1"], "");
}

#[test]
fn exponents_and_null_markers_keep_a_column_numeric() {
    check("a,b,code\n5E-01,1.5,12E3\n2E+02,1E2,7E1\n", "a,b,code", &["0.5,1.5,'12E3'", "200.0,100.0,'7E1'"], "");
    check("a,b,c\nNA,NULL,NaN\n1,2,3\n", "a,b,c", &["null,null,'NaN'", "1,2,3.0"], "\"NA\" is read as null");
    check("country,n,m\nNA,1,5\nZA,NA,6\n", "country,n,m", &["'NA',1,5", "'ZA',null,6"], "null in `n`");
    assert_eq!(result("a.jsonl", "{\"v\":1E2}\n{\"v\":\"N/A\"}\n").1, ["100.0", "null"]);
}

#[test]
fn the_quoting_is_inferred_but_not_the_encoding() {
    let header = infer_stream(&b"n,stra\xDFe\n1,a\n"[..], "a.csv").unwrap_err().to_string();
    assert!(header.contains("the header is not valid UTF-8") && header.contains("`encoding`"), "{header}");
    check(b"n,t\n1,a\n2,S\xFCd \x80\n", "n,t", &["1,'a'"], "not valid UTF-8; set `encoding`");
    check(b"n,t\n1,\xC3\xA4\xC3\xB6\n2,\xFF\n", "n,t", &["1,'äö'"], "1 of 2 sampled records will be rejected");
    check("n,t\n1,\"a \\\"b\\\", c\"\n", "n,t", &["1,'a \\'b\\', c'"], "");
    assert_eq!(result("a.tsv", "n\tt\n1\t\"A\" side\n2\t\"B\"\n").1, ["1,'\\'A\\' side'", "2,'\\'B\\''"]);
    assert!(infer_stream(&b"\x01\x00\xFE\x03\x04"[..], "a").is_err());
}

#[test]
fn a_wrapped_array_is_split_unless_that_loses_values_of_a_small_record() {
    let items: Vec<String> = (0..30_000).map(|n| format!("{{\"n\":{n},\"t\":\"{}\"}}", "x".repeat(30))).collect();
    let large = format!("{{\"tags\":[{{}}],\"result\":{{\"items\":[{}]}},\"next\":null}}", items.join(","));
    let (names, rows, notes) = result("a.json", large);
    assert_eq!((names.as_str(), rows.len()), ("n,t", 30_000));
    assert!(notes.contains("result.items"), "{notes}");
    assert_eq!(result("a.json", r#"{"items":[{"n":1},{"n":2}]}"#).1, ["1", "2"]);
    let (names, _, notes) = result("a.json", r#"{"order":7,"items":[{"n":1}]}"#);
    assert!(names == "order,items" && notes.contains("`records`"), "{names}: {notes}");
}

#[test]
fn a_note_names_the_value_that_makes_a_column_of_numbers_text() {
    for (prices, value) in
        [(["1.5", "#DIV/0!", "2", "3"], "#DIV/0!"), (["$1.5", "$2", "$3", "$4"], "$1.5"), (["9 kg"; 4], "9 kg")]
    {
        let rows = String::from_iter(prices.iter().zip(1..).map(|(price, id)| format!("{id},{price}\n")));
        let (_, _, notes) = result("a.csv", format!("id,price\n{rows}"));
        assert!(notes.contains(&format!("`price` is text because of \"{value}\"")), "{notes}");
    }
}

#[test]
fn a_code_beyond_the_sample_is_not_read_as_a_number() {
    let sample = infer_stream(&b"n,f\n1,1.5\n"[..], "a.csv").unwrap();
    let mut decoder = squall_formats::Decoder::new(&sample.options, &Default::default()).unwrap();
    let late = ["01234", " 007", "-01", "+49", "0", "-0", "10"].map(|n| format!("{n},0.5\n")).concat();

    let batch = read_in_pieces(&mut decoder, format!("n,f\n{late}1,01.5\n").as_bytes(), usize::MAX).unwrap();
    assert_eq!(rows(&batch), ["0,0.5", "0,0.5", "10,0.5"]);
    assert!(batch.rejected()[0].reason.contains("\"01234\" starts with a zero"));
}

#[test]
fn unusual_tables_are_recognized() {
    check("land,2019\nx,0.5\ny,7\n", "land,field_2019", &["'x',0.5", "'y',7.0"], "if it is data");
    check("x,2019\ny,1850\n", "column_1,column_2", &["'x',2019", "'y',1850"], "not a header");
    check("k,n,t\na,\"-2\"\t,b\n", "k,n,t", &["'a',-2,'b'"], "");
    check("k,os_version\na,1.2\nb,1.20\n", "k,os_version", &["'a','1.2'", "'b','1.20'"], "is text");
    assert_eq!(result("a.tsv", "n\tt\n1\t\"a\"\"\"\n2\t\"b\nc\td\"\n").1, ["1,'a\\''", "2,'b\\nc\\td'"]);
    assert_eq!(result("a.out", "7|x\n8|y\n").1, ["7,'x'", "8,'y'"]);
    assert_eq!(result("a.log", "2026-01-01 10:00:00,123 up\n2026-01-01 10:00:01,456 down\n").0, "line");
}

/// Returns the notes about a CSV column `v`.
fn notes_about(values: &[&str]) -> String {
    let rows = String::from_iter(values.iter().map(|value| format!("1,\"{value}\"\n")));
    result("a.csv", format!("k,v\n{rows}")).2
}

#[test]
fn a_note_names_text_that_looks_like_a_date_a_time_or_a_quantity() {
    for (values, expected) in [
        (["25-Dec-25", "3-Jan-26"], "dates such as \"25-Dec-25\""),
        (["25-Dec-25 9:05", "3-Jan-26 10:00"], "\"%d-%b-%y %H:%M\""),
        (["2025-12-25", "2026-1-5"], "\"%Y-%m-%d\""),
        (["Dec 2025", "Jan 2026"], "to_date"),
        (["March", "April"], "to_date"),
        (["12/2025", "1/2026"], "to_date"),
        (["10:00:00", "9:05:00"], "times such as \"9:05:00\"; to compare or sort it, cast it to interval"),
        (["09:05 PM", "10:00 AM"], "to_timestamp"),
        (["９", "１０．５"], "translate"),
        (["5kg", "12.5kg"], "because of \"5kg\""),
        (["1h30m", "45m"], "because of \"1h30m\""),
        (["980", "12 400"], "because of \"12 400\""),
        (["2026-01-05", "0000-00-00"], "because of \"0000-00-00\"; to read it as null"),
        (["7", "1-Mar"], "because of \"1-Mar\"; to read it as null"),
    ] {
        let notes = notes_about(&values);
        assert!(notes.starts_with("`v` is text") && notes.contains(expected), "{values:?}: {notes}");
    }

    for values in [["09:05", "10:00", ""], ["May", "Ida", "Jo"], ["2025-12", "2026-01", ""], ["12A", "12B", "12C"]] {
        assert_eq!(notes_about(&values), "", "{values:?}");
    }
}

#[test]
fn a_note_names_commas_that_may_not_separate_thousands() {
    for other in ["101,102,103", "7.5"] {
        assert!(notes_about(&["101,102", other]).starts_with("\"101,102\" is read as 101102 in `v`"), "{other}");
    }
    assert_eq!(notes_about(&["101,102", "1,234.5"]), "");
}

#[test]
fn a_note_names_keys_that_may_be_one_value() {
    for (records, expected) in [
        (r#"{"weight":1} {"Weight":60}"#, "coalesce(weight, weight_2)"),
        (r#"{"userid":1} {"userId":60}"#, "coalesce(userid, user_id)"),
        (r#"{"a.b":1} {"a":{"b":30}}"#, r#"`a_b` ("a.b") and `a_b_2` (a.b) are separate"#),
        (r#"{"l":[{"w":1}]} {"l":[{"W":60}]}"#, r#""w" and "W" are separate members of `l[]`"#),
    ] {
        let notes = result("a.jsonl", records.replace(' ', "\n")).2;
        assert!(notes.contains(expected), "{records}: {notes}");
    }
    assert_eq!(result("a.jsonl", r#"{"_id":1,"id":2,"+1":3,"-1":4}"#).2, "");
}

#[test]
fn a_note_names_members_that_look_like_another_type() {
    let notes = |items: &str| result("a.jsonl", format!("{{\"l\":[]}}\n{{\"l\":[{items}]}}")).2;

    for (items, expected) in [
        (r#"{"p":"9"},{"p":"10"}"#, "`l[].p` is text because its numbers are strings, such as \"9\""),
        (r#""unknown","N/A","9","10""#, "`l[]` is text because its numbers are strings"),
        (r#"{"a":{"t":"10:00"}},{"a":{"t":"9:05"}}"#, "`l[].a.t` is text because it has times"),
        (r#"{"p":"$9"}"#, "`l[].p` is text because its numbers have symbols"),
        (r#"{"p":9},{"p":"10"}"#, "`l[].p` is json"),
    ] {
        assert!(notes(items).starts_with(expected), "{items}: {}", notes(items));
    }
    assert_eq!([notes(r#""a","b","9""#), notes(r#"{"id":"9"}"#)], ["", ""]);
}

#[test]
fn a_note_names_a_last_row_of_totals() {
    check("k,n\na,1\nTotal:,1\n\n", "k,n", &["'a',1", "'Total:',1"], "the last row starts with \"Total:\"");
    assert_eq!(result("a.csv", "k,n\nTotal,1\na,1\n").2, "");
}

#[test]
fn a_header_may_have_dates() {
    let names = "area,field_2026_01_01,field_2026_01_02";
    check(
        "area,2026-01-01,2026-01-02\nnorth,1,NA\nsouth,3,4\n",
        names,
        &["'north',1,null", "'south',3,4"],
        "if it is data",
    );
    assert!(result("a.csv", "who,2026-01-01,2026-01-02,2026-01-03\nIda,in,out,in\n").0.starts_with("who,"));

    for data in ["Ida,2026-01-01\nJo,2026-01-02\n", "Ida,2026-01-01\nJo,pending\n", "1,2026-01-01\n2,46095\n"] {
        assert_eq!(result("a.csv", data).0, "column_1,column_2", "{data}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_type_holds_every_value_and_does_not_depend_on_their_order(
        mut values in prop::collection::vec(
            "[-+]?[019]{1,3}([., ][05]{1,3}){0,2}(E-?2)?|[1-9]{17,20}|NA|NaN|true|2026-01-02( 10:00)?|[01][23]/[01][23]/2026",
            1..4,
        ),
        delimiter in "[,;]",
    ) {
        let read = |values: &[String]| {
            let rows = String::from_iter(values.iter().map(|value| format!("1{delimiter}\"{value}\"\n")));
            inferred("a.csv", &format!("k{delimiter}v\n{rows}"), values.len()).0
        };
        let forwards = read(&values);
        values.reverse();
        prop_assert_eq!(forwards, read(&values));
    }
}

#[test]
fn a_stray_nul_does_not_make_a_sample_binary() {
    let (names, rows, _) = result("a.csv", format!("id,name\n1,padded\0\n{}", "2,plain\n".repeat(10)));
    assert_eq!((names.as_str(), rows.len()), ("id,name", 11));
}

#[test]
fn comment_lines_above_json_are_skipped() {
    for document in ["[\n {\n  \"id\": 1\n }\n]\n", "[{\"id\":1}]", "{\"id\":1}\n", "{\"data\":[{\"id\":1}]}"] {
        let (names, rows, _) = result("a.json", format!("// saved on Monday\n\n# by Ida\n/* v2 */\n{document}"));
        assert_eq!((names.as_str(), rows), ("id", vec!["1".to_owned()]), "{document}");
    }

    let options = serde_json::json!({ "fields": { "id": "int" } });
    let batch = crate::support::read(options.clone(), "// saved\n[{\"id\":1},\n{\"id\":\"x\"}]\n");
    assert_eq!((batch.len(), crate::support::positions(&batch)), (1, vec!["in:3"]));

    let fenced = b"```json\n[{\"id\": 1}]\n```\n";
    let unread = read_in_pieces(&mut crate::support::decoder(options), fenced, usize::MAX).unwrap_err();
    for error in [unread, infer_stream(&fenced[..], "a.json").unwrap_err()] {
        assert!(error.to_string().contains("Markdown fence"), "{error}");
    }
}

#[test]
fn a_large_wrapped_array_may_have_a_record_on_each_line() {
    let items = Vec::from_iter((0..2_500).map(|n| format!("{{\"n\":{n},\"t\":\"{}\"}}", "x".repeat(480))));

    for opening in ["{\"features\":[\n", "{\"features\":[", "{\"type\":\"all\",\n\"features\":[\n"] {
        let (names, rows, _) = result("a.json", format!("{opening}{}\n]}}\n", items.join(",\n")));
        assert_eq!((names.as_str(), rows.len()), ("n,t", 2_500), "{opening}");
    }
}

#[test]
fn a_summary_above_a_table_decides_neither_the_delimiter_nor_the_header() {
    let summary = "Owner;A. Person\nBalance;90,00;EUR\nPending payments are left out, as always.\n";

    for gap in ["", "\n"] {
        let narrow = format!("{summary}{gap}what;amount\ntea;-1,50\njam;2,25\n");
        check(narrow, "what,amount", &["'tea',-1.5", "'jam',2.25"], "lines above it are skipped");

        let wide = format!("{summary}{gap}n;what;amount\n1;tea;-1,50\n2;jam;2,25\n");
        check(wide, "n,what,amount", &["1,'tea',-1.5", "2,'jam',2.25"], "lines above it are skipped");
    }
    check("n,tags\n1,2;3\n4,5;6\n", "n,tags", &["1,'2;3'", "4,'5;6'"], "");
}

#[test]
fn rows_of_units_are_skipped() {
    for title in ["Logger 7\n", "Logger,7,north,v2\n", "Logger 7,,\n"] {
        let text = format!("{title}time,n,volts\ns,[1],V\nraw,count,m/s2\n0.5,1,3.3\n1.5,2,3.1\n");
        check(text, "time,n,volts", &["0.5,1,3.3", "1.5,2,3.1"], "on line 3 and line 4, are skipped as units");
    }

    let rows = ["'Ida','absent','sick'", "'Jo','1','2'", "'Al','3','4'"];
    check("who,a,b\nIda,absent,sick\nJo,1,2\nAl,3,4\n", "who,a,b", &rows, "set `skip_rows_after_header`");
}
