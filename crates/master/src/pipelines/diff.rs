//! Describes the differences between two versions of a pipeline, without revealing a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use similar::TextDiff;

use super::source::Source;

/// After this time, the diff is completed with larger hunks.
const TIMEOUT: Duration = Duration::from_millis(200);

/// Returns a unified diff of the texts, and a line for each other difference.
pub(crate) fn sources(old: &Source, new: &Source) -> String {
    let lines = TextDiff::configure().timeout(TIMEOUT).diff_lines(old.text.as_str(), new.text.as_str());
    let mut diff = lines.unified_diff().context_radius(2).missing_newline_hint(false).to_string();

    for (name, before, after) in changed(&old.params, &new.params) {
        let show = |value: Option<&String>| value.map_or_else(|| "the default".to_owned(), |it| format!("{it:?}"));
        diff += &value(&format!("parameter {name}"), &show(before), &show(after));
    }
    for (name, before, after) in changed(&old.files, &new.files) {
        let how = before.map_or("added", |_| after.map_or("removed", |_| "changed"));
        diff += &format!("~ file {name}: {how}\n");
    }
    diff + &value("base folder", &old.base_folder, &new.base_folder)
}

/// Returns a line that describes a changed value, or nothing if it is the same.
pub(crate) fn value(what: &str, old: &str, new: &str) -> String {
    let show = |value| if str::is_empty(value) { "none" } else { value };
    if old == new { String::new() } else { format!("~ {what}: {} -> {}\n", show(old), show(new)) }
}

fn changed<'a>(
    old: &'a BTreeMap<String, String>,
    new: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = (&'a String, Option<&'a String>, Option<&'a String>)> {
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    names.into_iter().map(|name| (name, old.get(name), new.get(name))).filter(|(_, before, after)| before != after)
}
