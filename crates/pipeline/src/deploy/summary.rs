//! Summarises a pipeline for comparisons with its other versions and with other pipelines.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::document::params::sql_texts;
use crate::document::write::inline;
use crate::document::{Item, Node};
use crate::model::{Kind, Pipeline};
use crate::secrets::{is_secret_name, likely_secrets};

/// The options of a component that affect only where and how fast it runs, and where its state is.
pub(super) const PLACEMENT: [&str; 6] = ["parallelism", "tasks", "tag", "shared", "rate", "renamed_from"];
/// The options that name a sink's target on its server. The first that a sink has counts.
const TARGETS: [&str; 7] = ["table", "topic", "subject", "stream", "hash", "sorted_set", "key"];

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
        for sink in self.components.iter().filter(|it| matches!(it.kind, Kind::Sink { .. })) {
            let Some(node) = self.root.get("sink").and_then(|sinks| sinks.get(&sink.id)) else { continue };
            let text = |key: &str| node.get(key).and_then(|it| it.item.to_text());

            let path = sink.local_path().map(|(path, _)| base.join(path).components().collect::<PathBuf>());
            let target = match sink.type_name {
                "s3" => text("url").map(|url| url.trim_end_matches('/').to_owned()),
                "postgres" => text("table").map(|table| table.trim_start_matches("public.").to_owned()),
                "kafka" | "mqtt" | "nats" | "redis" => TARGETS.into_iter().find_map(text),
                _ => path.filter(|path| !path.starts_with("/dev")).map(|path| path.display().to_string()),
            };
            targets.extend(target.map(|target| format!("{} {target}", sink.type_name)));
        }
        targets
    }

    /// Returns a text that is equal for two versions only if they compute the same results from the same files.
    pub(super) fn logic(&self) -> String {
        let mut lines = BTreeSet::from([format!("checkpoints {}", self.has_checkpoints())]);
        for section in ["table", "spout", "bolt", "sink", "view", "function"] {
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
