//! Finds edits after which a pipeline would read rows twice, or continue from wrong state.
//!
//! Positions and state are matched by name and by path. The portable file, which every version of a pipeline has, shows
//! both: each source is a `[spout.NAME]` section, and each path is absolute.

use std::collections::BTreeSet;

use squall_proto::live::{PIPELINE_SETTING, declared_name};
use squall_types::topology::Checked;

/// A component that an edit removes, and one of the same kind that it adds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rename<'a> {
    pub from: &'a str,
    pub to: &'a str,
}

/// Returns a source that seems to have been renamed.
pub(crate) fn renamed_source<'a>(old: &'a Checked, new: &'a Checked) -> Option<Rename<'a>> {
    let sources = |topology| values(topology, "[spout.", ']');
    let before = sources(old);
    let after = sources(new);

    Some(Rename { from: before.difference(&after).next()?, to: after.difference(&before).next()? })
}

/// Returns a bolt with state that seems to have been renamed.
pub(crate) fn renamed_state<'a>(old: &'a Checked, new: &'a Checked) -> Option<Rename<'a>> {
    Some(Rename { from: stateful_only_in(old, new)?, to: stateful_only_in(new, old)? })
}

/// Returns the folder against which `old` has resolved a path that `new` resolves against `base_folder`.
pub(crate) fn earlier_folder<'a>(old: &'a Checked, new: &Checked, base_folder: &str) -> Option<&'a str> {
    let before = values(old, "path = \"", '"');
    let moved = values(new, "path = \"", '"').into_iter().filter(|path| !before.contains(path));
    let mut relative = moved.filter_map(|path| path.strip_prefix(base_folder.trim_end_matches('/')));

    relative.find_map(|tail| before.iter().find_map(|path| path.strip_suffix(tail)))
}

fn stateful_only_in<'a>(topology: &'a Checked, other: &Checked) -> Option<&'a str> {
    let is_in_other = |name: &&str| other.components().iter().any(|it| declared_name(other, it.id.as_str()) == *name);
    let stateful = topology.components().iter().filter(|it| !it.keeps.is_empty());

    stateful.map(|it| declared_name(topology, it.id.as_str())).find(|name| !is_in_other(name))
}

/// Returns the text between `start` and `end` in each line of the portable file that has this form.
fn values<'a>(topology: &'a Checked, start: &str, end: char) -> BTreeSet<&'a str> {
    let file = topology.topology().config.get(PIPELINE_SETTING).and_then(|it| it["file"].as_str());
    file.unwrap_or_default().lines().filter_map(|line| line.strip_prefix(start)?.strip_suffix(end)).collect()
}
