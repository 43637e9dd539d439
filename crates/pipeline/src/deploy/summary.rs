//! Summarises a pipeline for comparisons with its other versions and with other pipelines.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::document::params::sql_texts;
use crate::document::write::inline;
use crate::document::{Item, Node};
use crate::keys::Dialect;
use crate::model::{Component, Kind, Pipeline};
use crate::secrets::{is_secret_name, likely_secrets};

/// The options of a component that affect only where and how fast it runs, and where its state is.
pub(super) const PLACEMENT: [&str; 8] =
    ["backlog", "parallelism", "tasks", "tag", "shared", "rate", "renamed_from", "wait_for_backlog"];
/// The sections that declare the parts of a pipeline.
pub(super) const SECTIONS: [&str; 7] = ["table", "spout", "bolt", "sink", "view", "result", "function"];

impl Pipeline {
    /// Returns `true` if the file says nothing about the pipeline's size or place.
    pub(super) fn leaves_placement_open(&self) -> bool {
        self.top.parallelism.or(self.top.slots).is_none()
            && !(self.deploy.hard_cpu || self.deploy.hard_memory)
            && self.components.iter().all(|it| it.common.parallelism.is_none() && it.common.tag.is_none())
    }

    /// Names the table, topic or path of each sink. A secret can hide the server, so that is not part of a name.
    pub(super) fn targets(&self, base: &Path) -> BTreeSet<String> {
        let mut targets = BTreeSet::new();
        for sink in &self.components {
            let Some(target) = sink.sink_facts().and_then(|facts| facts.target) else { continue };

            let name = if sink.local_path().is_some() {
                output_path(sink, base).map(|path| path.display().to_string())
            } else {
                Some(target.name.trim_end_matches('/').to_owned())
            };
            targets.extend(name.map(|name| format!("{} {name}", sink.type_name)));
        }
        targets
    }

    /// Returns the files and folders that the sinks write. Relative paths are resolved against `base`.
    pub fn output_paths(&self, base: &Path) -> BTreeSet<PathBuf> {
        let sinks = self.components.iter().filter(|it| matches!(it.kind, Kind::Sink { .. }));
        sinks.filter_map(|sink| output_path(sink, base)).collect()
    }

    /// Returns a text that is equal for two versions only if they compute the same results from the same files.
    pub(super) fn logic(&self) -> String {
        let mut lines = BTreeSet::from([format!("checkpoints {}", self.has_checkpoints())]);

        // The masters store this text's hash, so a file without these keys must keep that of earlier releases.
        let dialect = self.top.dialect.filter(|dialect| *dialect != Dialect::Squall);
        lines.extend(dialect.map(|dialect| format!("dialect {}", dialect.name())));
        lines.extend(self.top.time_zone.iter().map(|zone| format!("time zone {zone}")));

        for section in SECTIONS {
            for component in self.root.section(section) {
                for option in component.node.entries().iter().filter(|it| !PLACEMENT.contains(&it.key.as_str())) {
                    let mut node = option.node.clone();
                    self.remove_passwords(&option.key, &mut node);
                    lines.insert(format!("{section} {} {} {}", component.key, option.key, inline(&node.item)));
                }
            }
        }

        let queries: Vec<_> = self.root.section("bolt").iter().flat_map(|bolt| sql_texts(&bolt.node)).collect();
        let bound = self.params.iter().filter(|(name, _)| queries.iter().any(|sql| sql.contains(&format!("${name}"))));
        lines.extend(bound.map(|(name, value)| format!("param {name} {}", inline(value))));

        Vec::from_iter(lines).join("\n")
    }

    fn remove_passwords(&self, key: &str, node: &mut Node) {
        let is_secret = self.secrets.contains(&node.span);
        match &mut node.item {
            item if is_secret && is_secret_name(key) => *item = Item::Bool(true),
            // The rest of a URL selects the database.
            Item::Text(url) if is_secret => {
                let password = likely_secrets(url).into_iter().find(|span| url[span.end..].starts_with('@'));
                password.into_iter().for_each(|span| url.replace_range(span, ""));
            }
            Item::Table(entries) => entries.iter_mut().for_each(|it| self.remove_passwords(&it.key, &mut it.node)),
            _ => {}
        }
    }
}

/// Returns the path of a sink, unless it is a device, which any number of sinks can share.
fn output_path(sink: &Component, base: &Path) -> Option<PathBuf> {
    let path: PathBuf = base.join(sink.local_path()?.0).components().collect();
    (!path.starts_with("/dev")).then_some(path)
}
