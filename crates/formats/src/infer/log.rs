//! Recognizes the logs for which the `regex` format has a ready pattern.

use super::MAX_RECORDS;
use super::class::Context;
use super::observed::Columns;
use super::sample::Sample;
use crate::Format;
use crate::pattern::{logfmt, ready};

/// The number of lines that are compared with each pattern.
const COMPARED_LINES: usize = 100;

/// Sets the format, the pattern and the fields if most lines have a known layout. Returns `false` otherwise.
pub(super) fn recognize(text: &str, sample: &mut Sample) -> bool {
    let lines: Vec<&str> = text.split(['\n', '\r']).filter(|line| !line.trim().is_empty()).take(MAX_RECORDS).collect();
    let compared = &lines[..lines.len().min(COMPARED_LINES)];
    let is_usual = |test: &dyn Fn(&str) -> bool| 2 * compared.iter().filter(|line| test(line)).count() > compared.len();
    // Every ready layout has a time of day. Testing that first saves compiling the patterns for most tables.
    let has_time = is_usual(&|line: &str| line.matches(':').count() >= 2 && line.contains(' '));
    let matches = |it: &&ready::Ready| is_usual(&|line: &str| it.regexes().iter().any(|regex| regex.is_match(line)));
    // Many applications also start a line with an ISO time, and follow it with a level or pairs instead of a host.
    let is_plausible = |it: &&ready::Ready| !it.names.contains(&"syslog") || is_usual(&is_syslog);
    let name = if let Some(ready) = ready::ALL.iter().filter(|_| has_time).filter(is_plausible).find(matches) {
        sample.options.fields = ready.fields();
        if ready.names.contains(&"syslog") && compared.iter().any(|line| line.starts_with(char::is_alphabetic)) {
            sample.notes.push("the times have no year, so they are taken to be in the last twelve months".to_owned());
        }
        ready.names[0]
    } else if is_usual(&is_logfmt) {
        logfmt::NAME
    } else {
        return false;
    };
    (sample.options.format, sample.options.pattern) = (Some(Format::Regex), Some(name.to_owned()));
    true
}

/// Returns `false` for a line that starts with a year and lacks a host name and a tag after its time.
fn is_syslog(line: &str) -> bool {
    let mut words = line.split(' ').skip(1);
    let is_host = |word: &str| !word.contains(['=', '[']) && word.contains(|c: char| !c.is_ascii_uppercase());
    !line.starts_with(|c: char| c.is_ascii_digit())
        || words.next().is_some_and(is_host) && words.next().is_some_and(|tag| tag.ends_with(':'))
}

fn is_key(key: &str) -> bool {
    !key.is_empty() && key.chars().all(|c| c.is_alphanumeric() || "_-./@".contains(c))
}

/// Returns `true` if a line starts with two pairs. Prose and URLs can have a pair anywhere else.
fn is_logfmt(line: &str) -> bool {
    let is_pair = |(key, value): &logfmt::Pair<'_>| is_key(key) && value.is_some();
    logfmt::split(line).is_ok_and(|pairs| pairs.len() >= 2 && pairs[..2].iter().all(is_pair))
}

/// Adds the values of a logfmt line to their columns.
pub(super) fn observe(line: &str, columns: &mut Columns) {
    for (key, value) in logfmt::split(line).unwrap_or_default() {
        if let Some(value) = value.filter(|_| is_key(key)) {
            columns.add(key, &value, Context::Cell);
        }
    }
}
