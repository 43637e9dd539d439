//! Checks that every error code is documented. `cargo xtask verify` checks the form of the rows.

use std::fs;
use std::path::Path;

use squall_types::Code;

#[test]
fn each_code_has_one_row_in_the_error_pages() {
    let folder = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/errors")).unwrap();
    let pages: String = folder.map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap()).collect();
    for code in Code::all() {
        assert_eq!(pages.matches(&format!("</a>{code} | **")).count(), 1, "{code}");
    }
}
