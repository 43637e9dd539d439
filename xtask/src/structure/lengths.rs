//! Checks the length of files.

use super::Finding;
use crate::source::Source;

/// The maximum number of lines of code in a file. Tests, comments and blank lines do not count.
const LONGEST: usize = 600;

/// Generated files are exempt from the length limit.
const GENERATED: &str = "/generated/";

/// Finds the files that are too long.
pub fn files(sources: &[Source]) -> Vec<Finding> {
    let written = sources.iter().filter(|it| !it.path.contains(GENERATED));
    let long = written.map(|it| (it, it.code_lines())).filter(|(_, lines)| *lines > LONGEST);
    let finding = |(source, lines): (&Source, usize)| {
        let what = format!("{lines} lines of code outside of tests; the limit is {LONGEST}");
        Finding::new(&source.path, what, "split it into files with one job each")
    };
    long.map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;
    use crate::source::sources;

    #[test]
    fn only_lines_of_code_outside_of_tests_count() {
        let tests = format!("#[cfg(test)]\nmod tests {{\n{}}}\n", "fn t() {}\n".repeat(900));
        let check = |functions| {
            let text = "/// A comment.\nfn f() {}\n\n".repeat(functions) + &tests;
            files(&sources(&sample::files(&[("a.rs", &text)])))
        };

        assert_eq!(check(600), []);
        assert_eq!(check(601)[0].what, "601 lines of code outside of tests; the limit is 600");
    }
}
