//! Checks that every error code has exactly one row in the tables of `docs/errors`, and that every row has a code.

use std::collections::BTreeSet;

use super::Finding;
use crate::source::Source;
use crate::workspace::Files;

const FOLDER: &str = "docs/errors/";

/// Compares the codes in the product with the rows of the error pages.
pub fn check(files: &Files, sources: &[Source]) -> Vec<Finding> {
    let codes = codes(sources);
    let mut documented = BTreeSet::new();
    let mut found = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| path.starts_with(FOLDER)) {
        for (index, line) in text.lines().enumerate().filter(|(_, line)| line.starts_with("| <a ")) {
            let place = format!("{path}:{}", index + 1);
            match parse_row(line) {
                None => found.push(Finding::new(place, "the row is malformed", format!("write {}", sample("SQ1001")))),
                Some(code) if !codes.contains(code) => {
                    found.push(Finding::new(place, format!("no error has the code {code}"), "remove the row"));
                }
                Some(code) if !documented.insert(code) => {
                    found.push(Finding::new(place, format!("{code} has a second row"), "merge the rows"));
                }
                Some(_) => {}
            }
        }
    }
    let missing = codes.iter().filter(|code| !documented.contains(code.as_str()));
    found.extend(
        missing.map(|code| Finding::new(FOLDER, format!("{code} has no row"), format!("add {}", sample(code)))),
    );
    found
}

/// Returns a row in the form that `squall explain` reads.
fn sample(code: &str) -> String {
    format!("| <a id=\"{}\"></a>{code} | **Title.** What happened. | What to do. |", code.to_lowercase())
}

/// Returns a row's code, or `None` if the row lacks its anchor, title, cause or advice.
fn parse_row(line: &str) -> Option<&str> {
    let (anchor, rest) = line.strip_prefix("| <a id=\"")?.strip_suffix(" |")?.split_once("\"></a>")?;
    let [code, meaning, advice] = rest.split(" | ").collect::<Vec<_>>()[..] else { return None };
    let (title, cause) = meaning.strip_prefix("**")?.split_once(".** ")?;
    let is_complete = [title, cause, advice].iter().all(|text| !text.trim().is_empty());
    (is_complete && anchor == code.to_lowercase()).then_some(code)
}

/// Returns the codes that product code defines, in the form `SQ1001`.
fn codes(sources: &[Source]) -> BTreeSet<String> {
    let lines = sources.iter().flat_map(Source::product).map(|(_, line)| line);
    let numbers =
        lines.flat_map(|line| line.match_indices("Code::new(").filter_map(|(at, call)| number(line, at, call)));
    numbers.map(|number| format!("SQ{number:04}")).collect()
}

/// Returns the argument of the call, or `None` if it constructs another type, such as `ExitCode`.
fn number(line: &str, at: usize, call: &str) -> Option<u16> {
    let digits = line[at + call.len()..].split(')').next()?.replace('_', "");
    let longer = line[..at].ends_with(|before: char| before.is_alphanumeric() || before == '_');
    if longer { None } else { digits.trim().parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::super::sample::files;
    use super::*;
    use crate::source::sources;

    const PAGE: &str = "docs/errors/rust.md";
    const CODE: &str = "pub const NO_SPOUT: Code = Code::new(1_001);\n";

    fn found(texts: &[(&str, &str)]) -> Vec<String> {
        let files = files(texts);
        check(&files, &sources(&files)).into_iter().map(|it| format!("{}: {}", it.place, it.what)).collect()
    }

    #[test]
    fn a_code_with_a_row_passes() {
        assert_eq!(found(&[("a.rs", CODE), (PAGE, &sample("SQ1001"))]), [""; 0]);
    }

    #[test]
    fn a_code_without_a_row_is_found() {
        assert_eq!(found(&[("a.rs", CODE)]), ["docs/errors/: SQ1001 has no row"]);
    }

    #[test]
    fn a_row_without_a_code_is_found() {
        let (row, unused) = (sample("SQ1001"), ["docs/errors/rust.md:1: no error has the code SQ1001"]);
        assert_eq!(found(&[(PAGE, &row)]), unused);
        let only_tested = format!("#[cfg(test)]\nmod tests {{\n{CODE}}}\n// {CODE}");
        assert_eq!(found(&[("a.rs", &only_tested), (PAGE, &row)]), unused);
    }

    #[test]
    fn a_second_row_for_a_code_is_found() {
        let row = sample("SQ1001");
        let texts = [("a.rs", CODE), ("docs/errors/cluster.md", &row), (PAGE, &row)];
        assert_eq!(found(&texts), ["docs/errors/rust.md:1: SQ1001 has a second row"]);
    }

    #[test]
    fn a_row_that_lacks_a_part_is_found() {
        let edits =
            [("sq1001", "sq1002"), ("**Title.** ", ""), ("What happened.", ""), ("What to do.", ""), ("to do", "| b")];
        for (from, to) in edits {
            let found = found(&[("a.rs", CODE), (PAGE, &sample("SQ1001").replace(from, to))]);
            assert_eq!(found[0], "docs/errors/rust.md:1: the row is malformed", "{from}");
        }
    }

    #[test]
    fn codes_of_other_types_need_no_row() {
        assert_eq!(found(&[("a.rs", "let x = ExitCode::new(1001);\n")]), [""; 0]);
    }
}
