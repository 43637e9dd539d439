//! Presents a topology's description: the file that it was built from, and its components' types and columns.
//!
//! The description must already be redacted for the viewer. Nothing here may be shared between viewers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_types::topology::settings::{GUARANTEES, OUTLINE, PIPELINE, PLAN};

/// The attachment that holds a file's literal secrets. It is salted, so its hash differs in every version.
const SECRETS_ATTACHMENT: &str = "pipeline-secrets.json";
/// The start of the placeholder of a literal secret.
const HIDDEN: &str = "${__hidden_";

/// One version of a topology, without its secrets.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Definition {
    pub version: u64,
    /// The pipeline file, with parameters substituted and without comments or tests. Null for a program, or if `restricted`.
    pub file: Option<String>,
    /// The topology has a file, but the caller's role may not see it.
    pub restricted: bool,
    /// The sections of `file`.
    pub sections: Vec<Section>,
    /// The program's hash, attachments, settings and components, with one value on each line.
    pub description: String,
}

/// A spout, bolt, sink, view or table in a pipeline file.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Section {
    pub name: String,
    /// `spout`, `bolt`, `sink`, `view` or `table`.
    pub role: String,
    /// The connector or operator. Null if an earlier release submitted the file.
    #[serde(rename = "type")]
    pub type_name: Option<String>,
    pub sql: Option<String>,
    /// The other options, as TOML.
    pub options: String,
    /// The columns that it emits or, for a sink or view, reads.
    pub columns: Vec<SectionColumn>,
}

/// A column of a stream.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SectionColumn {
    pub name: String,
    #[serde(rename = "type")]
    pub type_name: String,
    /// `event time`, `update key` or empty.
    pub note: String,
}

#[derive(Deserialize)]
struct Outlined {
    name: String,
    #[serde(rename = "type")]
    type_name: String,
    columns: Vec<SectionColumn>,
}

#[derive(Deserialize)]
struct StoredFile {
    /// TOML with one header or key on each line.
    file: String,
    /// The file that each placeholder stands for.
    tables: BTreeMap<String, String>,
}

impl Definition {
    /// Reads a redacted description. `overrides` are the settings from `--set`.
    pub fn new(version: u64, package: &str, mut description: Value, overrides: BTreeMap<String, String>) -> Self {
        let mut take = |object: &str, key: &str| description.get_mut(object)?.as_object_mut()?.remove(key);
        let stored = take("config", PIPELINE.key());
        let outline = take("config", OUTLINE.key());
        take("config", GUARANTEES.key());
        take("config", PLAN.key());
        take("attachments", SECRETS_ATTACHMENT);
        let outline = outline.and_then(|it| Vec::<Outlined>::deserialize(it).ok()).unwrap_or_default();
        let readable = stored.as_ref().and_then(|it| StoredFile::deserialize(it).ok());
        let (file, sections) = readable.map(|it| it.present(&outline)).unzip();
        let mut text = format!("package = {}\n", Value::from(package));
        text.extend(overrides.iter().map(|(name, value)| format!("set.{name} = {}\n", Value::from(value.as_str()))));
        let components = description.as_object_mut().and_then(|it| it.remove("components")).unwrap_or_default();
        flatten("", &description, &mut text);
        for component in components.as_array().into_iter().flatten() {
            let [kind, id] = ["kind", "id"].map(|key| component[key].as_str().unwrap_or_default());
            text += &format!("\n[{kind}.{id}]\n");
            flatten("", component, &mut text);
        }
        let restricted = stored.is_some() && file.is_none();
        Self { version, file, restricted, sections: sections.unwrap_or_default(), description: text }
    }
}

/// Appends a line for each value in nested objects.
fn flatten(path: &str, value: &Value, text: &mut String) {
    let Value::Object(entries) = value else { return text.push_str(&format!("{path} = {value}\n")) };
    for (key, value) in entries {
        flatten(&if path.is_empty() { key.clone() } else { format!("{path}.{key}") }, value, text);
    }
}

impl StoredFile {
    /// Returns the file as a user would write it, and its components.
    fn present(&self, outline: &[Outlined]) -> (String, Vec<Section>) {
        let (mut file, mut sections, mut is_in_component) = (String::new(), Vec::<Section>::new(), false);
        // The placeholders are declared as parameters, which the user did not write.
        let is_added = |line: &&str| line.starts_with("__hidden_") || line.starts_with("__table_");
        for line in self.file.lines().filter(|line| !is_added(line)) {
            if let Some(header) = line.strip_prefix('[') {
                let component = header.trim_end_matches(']').split_once('.');
                sections.extend(component.map(|(role, name)| section(role, name.trim_matches('"'), outline)));
                is_in_component = component.is_some();
                file += &format!("\n{line}\n");
                continue;
            }
            let line = self.without_placeholders(line);
            let string = line.split_once(" = ").and_then(|(key, it)| Some((key, serde_json::from_str(it).ok()?)));
            let string: Option<(&str, String)> = string;
            let shown = match &string {
                Some((key, text)) if text.contains('\n') && !text.contains("'''") => {
                    format!("{key} = '''\n{text}'''\n")
                }
                _ => format!("{line}\n"),
            };
            match (sections.last_mut().filter(|_| is_in_component), string) {
                (Some(section), Some(("sql", sql))) => section.sql = Some(sql.trim_matches('\n').to_owned()),
                (Some(section), _) => section.options += &shown,
                (None, _) => {}
            }
            file += &shown;
        }
        (file.strip_suffix("\n[params]\n").unwrap_or(&file).to_owned(), sections)
    }

    fn without_placeholders(&self, line: &str) -> String {
        let mut parts = line.split(HIDDEN);
        let mut line = parts.next().unwrap_or_default().to_owned();
        line.extend(parts.map(|part| format!("REDACTED{}", part.split_once('}').map_or(part, |(_, rest)| rest))));
        self.tables.iter().fold(line, |line, (parameter, name)| line.replace(&format!("${{{parameter}}}"), name))
    }
}

fn section(role: &str, name: &str, outline: &[Outlined]) -> Section {
    let outlined = outline.iter().find(|it| it.name == name);
    Section {
        name: name.to_owned(),
        role: role.to_owned(),
        type_name: outlined.map(|it| it.type_name.clone()),
        sql: None,
        options: String::new(),
        columns: outlined.map_or_default(|it| it.columns.clone()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_daemon::redact::Redaction;

    use super::*;

    const FILE: &str = r#"name = "t"
[table.names]
path = "${__table_0}"
[bolt.q]
sql = "SELECT n\nFROM s\n"
tasks = 2
[sink.db]
url = "${__hidden_0}"
[params]
__hidden_0 = ""
__table_0 = ""
"#;

    fn definition(redaction: Redaction) -> Definition {
        let columns = json!([{ "name": "n", "type": "int", "note": "" }]);
        let mut description = json!({
            "config": {
                "squall.pipeline": { "file": FILE, "tables": { "__table_0": "names.csv" }, "has_secrets": true },
                "squall.outline": [{ "name": "q", "type": "sql", "columns": columns }],
            },
            "attachments": { "pipeline-secrets.json": "0a", "names.csv": "0b" },
            "components": [{ "id": "q", "kind": "bolt" }],
        });
        redaction.description(&mut description);
        Definition::new(1, "ab", description, [("rate".to_owned(), "5".to_owned())].into())
    }

    #[test]
    fn a_file_is_shown_as_a_user_would_write_it() {
        let Definition { file, restricted, sections, description, .. } = definition(Redaction::LikelySecrets);
        let expected = "name = \"t\"\n\n[table.names]\npath = \"names.csv\"\n\n[bolt.q]\nsql = '''\nSELECT n\nFROM s\n'''\n\
                        tasks = 2\n\n[sink.db]\nurl = \"REDACTED\"\n";
        assert_eq!((file.as_deref(), restricted), (Some(expected), false));
        let query = &sections[1];
        assert_eq!((query.sql.as_deref(), query.options.as_str()), (Some("SELECT n\nFROM s"), "tasks = 2\n"));
        assert_eq!((query.type_name.as_deref(), query.columns[0].type_name.as_str()), (Some("sql"), "int"));
        let start = "package = \"ab\"\nset.rate = \"5\"\nattachments.names.csv = \"0b\"\n\n[bolt.q]\n";
        assert!(description.starts_with(start), "{description}");
    }

    #[test]
    fn a_role_without_settings_gets_no_part_of_the_file() {
        let definition = definition(Redaction::AllValues);
        assert!(definition.restricted && definition.file.is_none() && definition.sections.is_empty());
        assert!(!json!(definition).to_string().contains("SELECT"));
    }
}
