//! Finds the components of a pipeline whose options or secrets a change affects.
//!
//! This compares the stored files, so it also works for the pipelines of earlier releases.

use squall_control::Deployed;
use squall_proto::live::declared_name;
use squall_types::cluster::SecretName;
use squall_types::topology::Topology;
use squall_types::topology::settings::PIPELINE;
use toml::{Table, Value};

/// The sections with one table for each component.
const COMPONENTS: [&str; 5] = ["spout", "bolt", "sink", "view", "result"];
/// The sections that bolts read.
const SHARED_BY_BOLTS: [&str; 2] = ["table", "function"];
/// The keys that connect and place a component. They do not affect its server.
const PLACEMENT_KEYS: [&str; 5] = ["input", "renamed_from", "parallelism", "tasks", "tag"];

/// The options of one version's components. A program has none.
pub(crate) struct Options<'a> {
    version: &'a Deployed,
    file: Table,
}

impl<'a> Options<'a> {
    pub(crate) fn of(version: &'a Deployed) -> Self {
        let pipeline = PIPELINE.get(&version.shape().checked().topology().config).unwrap_or_default();
        Self { version, file: pipeline.file.parse().unwrap_or_default() }
    }

    /// Returns `true` unless a component had the same options in the `old` version, under any name.
    pub(crate) fn is_changed(&self, old: &Options<'_>, component: &str) -> bool {
        let Some((section, own)) = self.find(component) else { return true };
        let mut earlier = old.file.get(section).and_then(Value::as_table).into_iter().flat_map(Table::values);
        if !earlier.any(|it| it.as_table().is_some_and(|it| server_options(it).eq(server_options(own)))) {
            return true;
        }

        // Passwords and attached files are parameters, whose values are in the attachments.
        let has_new_attachments = self.version.shape().attachments() != old.version.shape().attachments();
        let has_new_tables =
            section == "bolt" && SHARED_BY_BOLTS.iter().any(|it| self.file.get(*it) != old.file.get(*it));
        has_new_tables || (has_new_attachments && own.values().any(has_parameter))
    }

    /// Returns `true` if a component may use a stored secret.
    pub(crate) fn uses(&self, component: &str, secret: &SecretName) -> bool {
        let Some((_, own)) = self.find(component) else { return true };
        self.is_shared(secret) || own.values().any(|value| refers_to(value, secret))
    }

    /// Returns `true` if more than single components may use a stored secret, as a checkpoint store or a table does.
    pub(crate) fn is_shared(&self, secret: &SecretName) -> bool {
        let mut sections = self.file.iter().filter(|(_, value)| refers_to(value, secret)).peekable();
        sections.peek().is_none() || sections.any(|(name, _)| !COMPONENTS.contains(&name.as_str()))
    }

    /// Returns a component's section and options.
    fn find(&self, component: &str) -> Option<(&'static str, &Table)> {
        let name = declared_name(self.version.shape().checked(), component);
        COMPONENTS.into_iter().find_map(|section| Some((section, self.file.get(section)?.get(name)?.as_table()?)))
    }
}

/// Returns `true` if sources of two pipelines have the same options, and thus the same server.
pub(crate) fn is_same_source(a: (&Topology, &str), b: (&Topology, &str)) -> bool {
    let options = |(topology, name): (&Topology, &str)| {
        let file: Table = PIPELINE.get(&topology.config)?.file.parse().ok()?;
        file.get("spout")?.get(name)?.as_table().cloned()
    };

    let Some((a, b)) = options(a).zip(options(b)) else { return false };
    server_options(&a).eq(server_options(&b)) && !a.values().any(has_parameter)
}

fn has_parameter(value: &Value) -> bool {
    contains(value, &|it| it.as_str().is_some_and(|text| text.contains("${")))
}

fn server_options(options: &Table) -> impl Iterator<Item = (&String, &Value)> {
    let mut kept: Vec<_> = options.iter().filter(|(key, _)| !PLACEMENT_KEYS.contains(&key.as_str())).collect();
    kept.sort_by_key(|(key, _)| *key);
    kept.into_iter()
}

fn refers_to(value: &Value, secret: &SecretName) -> bool {
    contains(value, &|it| it.get("secret").and_then(Value::as_str) == Some(secret.as_str()))
}

/// Returns `true` if a value, or one inside it, matches. The parser limits the depth.
fn contains(value: &Value, matches: &dyn Fn(&Value) -> bool) -> bool {
    match value {
        _ if matches(value) => true,
        Value::Array(items) => items.iter().any(|it| contains(it, matches)),
        Value::Table(table) => table.values().any(|it| contains(it, matches)),
        _ => false,
    }
}
