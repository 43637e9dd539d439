//! The choice of the CSV header and delimiter.

use serde_json::{Value as Json, json};
use squall_formats::Reader;

use crate::support::{decoder, drain, read, read_in_pieces, rows};

fn texts(names: &[&str]) -> Json {
    let fields: serde_json::Map<_, _> = names.iter().map(|&name| (name.to_owned(), json!("text"))).collect();
    json!({ "format": "csv", "fields": fields })
}

#[test]
fn a_comment_that_names_the_fields_is_not_the_header() {
    for comment in
        ["# layout: k, a, b\n", "// k,a,b\n# k,a,b\n\n", "Columns: k, a, b\n", "#k;a;b\n", "# k, a, b\nTitle\n"]
    {
        let batch = read(texts(&["a", "b"]), format!("{comment}k,a,b\n1,x,y\n"));
        assert_eq!((rows(&batch), batch.records()), (vec![r#""x","y""#.to_owned()], 1), "{comment}");
    }
    for header in ["#k,a,b", "#,a,b"] {
        assert_eq!(rows(&read(texts(&["a", "b"]), format!("{header}\n1,x,y\n"))), [r#""x","y""#]);
    }
}

#[test]
fn a_header_and_rows_that_look_like_comments_lose_no_row() {
    for (fields, input, count) in [
        (&["user"][..], "#channel,user\n#general,x\n#dev,y\nrandom,user\n#dev,z\n", 4),
        (&["name", "kind"], "#id,name,kind\n1,x,a,\n2,y,name,\n3,z,b,\n", 3),
        (&["n"], "#tag,n\n#rust,1\n#go,2\n#tag,n\n#c,3\n", 3),
    ] {
        assert_eq!(rows(&read(texts(fields), input)).len(), count, "{input}");
    }
}

#[test]
fn a_guess_that_may_change_the_rows_causes_a_warning() {
    for (input, warning) in [
        ("Q1: Role,a,n\nx,a,1\ny,b,2\n", "taken as the header"),
        ("id\ta\n1\t\"x\ny\tz\"\n2\tx\n", "quotes that open on line 2"),
    ] {
        let mut decoder = decoder(texts(&["a"]));
        read_in_pieces(&mut decoder, input.as_bytes(), 99).unwrap();
        assert!(decoder.warnings().iter().any(|it| it.contains(warning)), "{:?}", decoder.warnings());
    }
}

#[test]
fn a_row_whose_values_are_field_names_is_not_the_header() {
    for input in ["k,p,q\n1,x,y\n2,a,b\n3,x,y\n", "k,p,q\n1,a,b\n\n2,a,b\n3,x,y\n"] {
        let optional = json!({ "type": "text", "required": false });
        let batch = read(json!({ "format": "csv", "fields": { "a": optional, "b": optional, "k": "text" } }), input);
        assert_eq!(rows(&batch), [1, 2, 3].map(|k| format!("null,null,\"{k}\"")));
    }
}

#[test]
fn rows_above_the_header_do_not_vanish_silently() {
    let error = read_in_pieces(&mut decoder(texts(&["a", "b"])), b"k,p,q\n1,x,y\n2,a,b\n3,x,y\n", 99).unwrap_err();
    assert!(error.to_string().contains("line 3 names some of the fields"), "{error}");

    for (input, warnings) in [("1,x\n2,y\na,b\n3,z\n", 1), ("Site,north\nDay,Monday\n\na,b\n3,z\n", 0)] {
        let mut decoder = decoder(texts(&["a", "b"]));
        assert_eq!(read_in_pieces(&mut decoder, input.as_bytes(), 99).unwrap().len(), 1);
        assert_eq!(decoder.warnings().iter().filter(|it| it.contains("taken as the header")).count(), warnings);
    }
}

#[test]
fn the_name_and_the_first_row_decide_the_delimiter_without_a_header() {
    let mut options = texts(&["a", "b"]);
    options["columns"] = json!(["a", "b"]);
    for (name, input, expected) in [
        ("in.tsv", "1\tx,y\n", r#""1","x,y""#),
        ("in.TSV.gz", "1\tx,y\n", r#""1","x,y""#),
        ("in.tsv", "1,x\n", r#""1","x""#),
        ("in.csv", "1,x;y\n", r#""1","x;y""#),
        ("in", "\n1;x\n", r#""1","x""#),
    ] {
        let mut decoder = decoder(options.clone());
        let batch = drain(Reader::new(input.as_bytes(), name, &decoder), &mut decoder).unwrap();
        assert_eq!(rows(&batch), [expected], "{name}");
    }
}

#[test]
fn a_path_with_a_number_selects_a_repeated_or_unnamed_column() {
    let field = |path| json!({ "type": "int", "path": path });
    let fields = json!({ "a": field("#1"), "b": field("v#2"), "c": field("v#1"), "d": field("No #1") });
    assert_eq!(
        rows(&read(json!({ "format": "csv", "fields": fields }), "Title,,,\n,v,v,No #1\n1,2,3,4\n")),
        ["1,3,2,4"]
    );
}

#[test]
fn rows_above_and_below_the_header_can_be_skipped() {
    let options = json!({
        "format": "csv", "skip_rows": 2, "skip_rows_after_header": 2, "fields": { "a": "int", "b": "int" },
    });

    let batch = read(options.clone(), "a,b\r\n\"open\r\nb,a\r\n\"m\r\ns\",V\r\n\r\n0,0\r\n1,2\r\nx,3\r\n");
    assert_eq!(rows(&batch), ["2,1"]);
    assert_eq!(crate::support::positions(&batch), ["in:9"]);

    for short in ["title\n", "1\n2\na,b\nV,V\n"] {
        assert_eq!(read(options.clone(), short).records(), 0);
    }
}
