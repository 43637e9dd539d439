//! Checks that every error code has a well-formed row in the error pages.

use std::fs;
use std::path::Path;

use squall_types::Code;

/// Returns the cells of each page's rows.
fn pages() -> Vec<Vec<Vec<String>>> {
    let folder = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/errors")).unwrap();
    let rows = |page: String| {
        let rows = page.lines().filter_map(|line| line.strip_suffix(" |")?.split_once("</a>"));
        rows.map(|(_, row)| row.split(" | ").map(str::to_owned).collect()).collect()
    };
    folder.map(|entry| rows(fs::read_to_string(entry.unwrap().path()).unwrap())).collect()
}

#[test]
fn each_code_has_one_row() {
    let rows = pages().concat();
    for code in Code::all() {
        assert_eq!(rows.iter().filter(|row| row[0] == code.to_string()).count(), 1, "{code}");
    }
}

#[test]
fn each_row_has_a_title_a_cause_and_advice_in_whole_sentences() {
    for row in pages().concat() {
        let [code, meaning, advice] = &row[..] else { panic!("{row:?} does not have three cells") };
        let (title, cause) = meaning.split_once(".** ").unwrap_or_default();
        assert!(title.starts_with("**"), "{code}");
        assert!(cause.ends_with('.'), "{code}: {cause}");
        assert!(advice.ends_with('.'), "{code}: {advice}");
    }
}

#[test]
fn each_page_is_sorted_by_code() {
    for rows in pages() {
        for pair in rows.windows(2) {
            assert!(pair[0][0] < pair[1][0], "{} is before {}", pair[0][0], pair[1][0]);
        }
    }
}

#[test]
fn no_row_refers_to_an_unknown_code() {
    let rows = pages().concat();
    for cell in rows.iter().flat_map(|row| &row[1..]) {
        let words = cell.split(|c: char| !c.is_ascii_alphanumeric()).map(str::to_uppercase);
        for code in words.filter(|word| word.strip_prefix("SQ").is_some_and(|rest| rest.parse::<u16>().is_ok())) {
            assert!(rows.iter().any(|row| row[0] == code), "{code} in: {cell}");
        }
    }
}
