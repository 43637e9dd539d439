//! Keeps the option tables in the docs equal to the JSON Schema. `SQUALL_WRITE_GOLDEN=1` rewrites them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;
use squall_pipeline::{option_schemas, option_types};

const START: &str = "<!-- options: ";
const END: &str = "<!-- /options -->";

fn pages(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let all = paths.flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] });
    all.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Returns the options that all sources with a format share. A file table has only those and its path.
fn format_options(file_table: &Value) -> Value {
    let mut schema = file_table.clone();
    schema["properties"].as_object_mut().unwrap().remove("path");
    schema
}

/// Renders one option as a row.
fn row(key: &str, option: &Value, is_required: bool) -> String {
    let default = match &option["default"] {
        _ if is_required => "required".to_owned(),
        Value::Null | Value::Array(_) | Value::Object(_) => String::new(),
        value => format!("`{value}`"),
    };
    let description = option["description"].as_str().unwrap_or_else(|| panic!("`{key}` has no doc comment"));
    let description = description.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    format!("| `{key}` | {} | {default} | {description} |\n", option_types(option).join(", "))
}

/// Renders the tables of one page, and replaces the options that are documented elsewhere with references.
struct Page<'a> {
    /// The options that sources with a format share.
    formats: &'a Value,
    /// The options that sinks with a format share.
    output: &'a Value,
    /// The relative path of the page that lists `formats` and `output`.
    formats_page: String,
    /// The rows of the page's earlier tables.
    earlier: BTreeSet<String>,
}

impl Page<'_> {
    fn table(&mut self, name: &str, schema: &Value) -> String {
        let is_required = |key: &str| schema["required"].as_array().is_some_and(|keys| keys.iter().any(|it| it == key));
        let (shared, mut options): (Vec<_>, Vec<_>) = (schema["properties"].as_object().unwrap().iter())
            .partition(|(key, option)| name != "formats" && self.formats["properties"][key.as_str()] == **option);
        options.sort_by_key(|(key, _)| !is_required(key));
        let mut table = "| Option | Type | Default | Description |\n|---|---|---|---|\n".to_owned();
        let (mut repeated, mut output) = (Vec::new(), Vec::new());
        for (key, option) in options {
            let line = row(key, option, is_required(key));
            let common = self.output["properties"].get(key.as_str()).filter(|_| name != "output");
            if common.is_some_and(|common| row(key, common, false) == line) {
                output.push(format!("`{key}`"));
            } else if self.earlier.insert(line.clone()) || is_required(key) {
                table += &line;
            } else {
                repeated.push(format!("`{key}`"));
            }
        }
        let formats_page = &self.formats_page;
        if !repeated.is_empty() {
            table += &format!("| {} | | | As above. |\n", repeated.join(", "));
        }
        if !output.is_empty() {
            table += &format!("| {} | | | The [output options]({formats_page}#output). |\n", output.join(", "));
        }
        if !shared.is_empty() {
            table += &format!("| `format`, `fields`, … | | | The [format options]({formats_page}#options). |\n");
        }
        table
    }
}

#[test]
fn option_tables_are_current() {
    let mut schemas = option_schemas();
    let formats = format_options(&schemas["table file"]);
    schemas.insert("formats".to_owned(), formats.clone());
    // The `stdout` sink has no options except those of its format.
    let output = schemas["sink stdout"].clone();
    schemas.insert("output".to_owned(), output.clone());
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let mut documented = BTreeSet::new();
    let mut stale = Vec::new();
    for path in pages(&docs) {
        let formats_page = "../".repeat(path.strip_prefix(&docs).unwrap().iter().count() - 1) + "formats.md";
        let mut tables = Page { formats: &formats, output: &output, formats_page, earlier: BTreeSet::new() };
        let page = std::fs::read_to_string(&path).unwrap();
        let mut parts = page.split(START);
        let mut current = parts.next().unwrap().to_owned();
        for part in parts {
            let (name, rest) = part.split_once(" -->").unwrap();
            let schema = schemas.get(name).unwrap_or_else(|| panic!("{}: unknown options `{name}`", path.display()));
            let table = tables.table(name, schema);
            current += &format!("{START}{name} -->\n{table}{END}{}", rest.split_once(END).unwrap().1);
            documented.insert(name.to_owned());
        }
        if current != page && std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
            std::fs::write(&path, current).unwrap();
        } else if current != page {
            stale.push(path);
        }
    }
    assert!(stale.is_empty(), "regenerate {stale:?} with SQUALL_WRITE_GOLDEN=1");
    assert_eq!(documented, schemas.into_keys().collect(), "every set of options needs a table");
}

#[test]
fn the_schema_lists_each_connector_with_the_common_keys() {
    let schema = squall_pipeline::schema();
    let kinds = schema["properties"]["spout"]["additionalProperties"]["anyOf"].as_array().unwrap();
    let kafka = kinds.iter().find(|kind| kind["properties"]["type"]["const"] == "kafka").unwrap();
    for key in ["topic", "fields", "event_time", "on_error"] {
        assert!(kafka["properties"][key]["description"].is_string(), "{key}");
    }
    assert!(kafka["properties"]["rate"]["anyOf"][1]["pattern"].is_string());
    assert!(!schema.to_string().contains("$ref"));
}

#[test]
fn the_recipe_for_mysql_is_a_valid_pipeline() {
    let page = include_str!("../../../../docs/recipes/mysql-changes.md");
    let pipeline = page.split_once("```toml\n").unwrap().1.split_once("```").unwrap().0;

    assert_eq!(crate::valid(pipeline, &[]).outline().warnings, [""; 0]);
}
