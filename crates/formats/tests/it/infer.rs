//! Inference of options from samples.

use squall_formats::{infer, read_all};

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

#[test]
fn json_is_flattened_and_typed() {
    let sample = r#"[{"n":1,"user":{"screenName":"a"},"at":"2026-01-01 10:00:00","tags":[],"time_us":1779719009132431},
        {"n":1.5,"user":null,"id":"12","big":18446744073709551616}]"#;
    let (options, notes) = inferred("sample", sample, 2);
    let expected = "{'format':'json','fields':{'n':'float',\
        'user_screen_name':{'type':'text','path':['user.screenName']},\
        'at':'timestamp','tags':'json','time_us':{'type':'timestamp','unit':'us'},'id':'text','big':'text'}}";
    assert_eq!(options, expected);
    assert!(matches!(&notes[..], [note] if note.contains("`unit`")));
}

#[test]
fn ambiguous_csv_columns_stay_text() {
    let sample = "Sales\n\nZip Code;Day;Price (€);OK\n01234;03/04/2026;1,5;true\n75001;04/04/2026;2;FALSE\n";
    let (options, notes) = inferred("sample.txt", sample, 2);
    let expected = "{'format':'csv','fields':{'zip_code':'text','day':'text',\
        'price':{'type':'text','path':['Price (€)']},'ok':'bool'}}";
    assert_eq!(options, expected);
    assert!(matches!(&notes[..], [a, b] if a.contains("`format`") && b.contains("`decimal_separator`")));
}

#[test]
fn names_are_ascii_and_distinct() {
    let expected = "{'format':'csv','fields':{'caf':{'type':'int','path':['Café']},\
        'field':{'type':'int','path':['名']},'field_2':{'type':'int','path':['前']}}}";
    assert_eq!(inferred("a.csv", "Café,名,前\n1,2,3\n", 1).0, expected);
}

#[test]
fn input_without_a_header_is_recognized() {
    let expected = "{'format':'csv','fields':{'column_1':'int','column_2':'text'},'columns':['column_1','column_2']}";
    assert_eq!(inferred("a.csv", "1,a\n2,b\n", 2).0, expected);
    assert_eq!(inferred("a.log", "started\nslow, retrying\ndone\n", 3).0, "{'format':'text','fields':{'line':'text'}}");
}
