//! Writes and reads the portable form of a pipeline file.
//!
//! Parameters are substituted, paths are absolute, and comments and tests are removed. Literal secrets, table files,
//! schemas, scripts and models become parameters whose values come from attachments.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use squall_operators::{OnnxOptions, OperatorOptions};
use squall_subprocess::{PythonOptions, ShellOptions, ShippedFile, is_shipped_argument};

use crate::document::params::{SQL_OPTIONS, sql_texts};
use crate::document::write::{escape_placeholders, inline, key};
use crate::document::{Entry, Item, Node};
use crate::files::Readable;
use crate::model::{Kind, Pipeline, Table};
use crate::problem::{InvalidFile, Span};
use crate::scripts::file_name;
use crate::secrets::{is_option_name, is_secret_name, likely_secrets};

/// The attachment that holds the literal secrets, as a JSON object.
pub(super) const SECRETS: &str = "pipeline-secrets.json";

/// The input from which a slot rebuilds the topology.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Portable {
    pub file: String,
    /// The default parallelism, which was fixed at submission.
    pub parallelism: u32,
    /// For each parameter that is the path of an attachment, the attachment's name.
    pub tables: BTreeMap<String, String>,
    /// Whether the attachment [`SECRETS`] sets more parameters.
    pub has_secrets: bool,
    /// The revision of SQL that has shaped the state. Releases before 0.4 recorded none.
    #[serde(default)]
    pub sql_revision: u32,
}

impl Portable {
    /// Returns the values of the file's parameters, given the path of each attachment.
    pub fn params(&self, attachment: impl Fn(&str) -> Option<PathBuf>) -> Result<Vec<(String, String)>, String> {
        let attached = |name: &str| attachment(name).ok_or_else(|| format!("attachment {name} is missing"));

        let mut params = BTreeMap::new();
        if self.has_secrets {
            let bytes = std::fs::read(attached(SECRETS)?).map_err(|error| format!("cannot read {SECRETS}: {error}"))?;
            params = serde_json::from_slice(&bytes).map_err(|_| format!("{SECRETS} is damaged"))?;
            params.remove("");
        }
        for (param, name) in &self.tables {
            params.insert(param.clone(), attached(name)?.to_string_lossy().into_owned());
        }
        Ok(Vec::from_iter(params))
    }

    pub fn parse(&self, params: &[(String, String)], readable: Readable) -> Result<Pipeline, InvalidFile> {
        Pipeline::parse_within("the submitted file", self.file.as_bytes(), params, readable, self.sql_revision)
    }
}

/// Returns `true` if a table's file is shipped with the topology. A copy could not be refreshed.
pub(super) fn is_attached(table: &Table) -> bool {
    table.connector.local_path().is_some() && !table.keys.shared && table.keys.refresh_interval().is_none()
}

/// Returns the attachment name of a table's file or a schema. The extensions can select the format, so they are kept.
pub(super) fn attachment_name(kind: &str, id: &str, path: &Path) -> String {
    let file = file_name(path);
    let extensions = file.split('.').skip(1).filter(|it| it.len() < 8 && it.chars().all(|c| c.is_ascii_alphanumeric()));
    format!("{kind}-{id}") + &extensions.take(4).map(|it| format!(".{it}")).collect::<String>()
}

/// Writes the portable form of a file.
pub(super) struct Writer<'a> {
    pipeline: &'a Pipeline,
    /// The folder in which files to attach are found.
    pub folder: &'a Path,
    /// The folder on the workers against which relative data paths are resolved.
    base: &'a Path,
    /// The parameters that hold secrets, and their values.
    pub secrets: BTreeMap<String, String>,
    /// The parameter, attachment name and local path of each attached table, schema, script or model.
    pub tables: Vec<(String, String, PathBuf)>,
    /// The names of the stored secrets that options refer to.
    pub stored: BTreeSet<String>,
    /// The places of the values that were moved to `secrets`.
    pub hidden: Vec<Span>,
    /// The places of the paths that were resolved against `base`.
    pub relative: Vec<Span>,
}

impl<'a> Writer<'a> {
    pub fn new(pipeline: &'a Pipeline, folder: &'a Path, base: &'a Path) -> Self {
        Self {
            pipeline,
            folder,
            base,
            secrets: BTreeMap::new(),
            tables: Vec::new(),
            stored: BTreeSet::new(),
            hidden: Vec::new(),
            relative: Vec::new(),
        }
    }

    pub fn file(&mut self) -> String {
        let root = &self.pipeline.root;
        let mut file = String::new();
        for entry in root.entries().iter().filter(|it| !matches!(it.node.item, Item::Table(_)) && it.key != "slots") {
            file += &format!("{} = {}\n", key(&entry.key), inline(&self.option("", entry).item));
        }
        for section in ["checkpoints", "state"].into_iter().filter(|section| root.get(section).is_some()) {
            file += &format!("[{section}]\n");
            for option in root.section(section) {
                file += &format!("{} = {}\n", key(&option.key), inline(&self.option("", option).item));
            }
        }
        for section in ["table", "spout", "bolt", "sink", "view", "result"] {
            for component in root.section(section) {
                file += &format!("[{section}.{}]\n", key(&component.key));
                for option in component.node.entries() {
                    file += &format!("{} = {}\n", key(&option.key), inline(&self.option(&component.key, option).item));
                }
            }
        }
        for function in root.section("function") {
            file += &format!("[function.{}]\n", key(&function.key));
            for option in function.node.entries() {
                let mut node = option.node.clone();
                if option.key == "script" {
                    self.attach_script(&mut node);
                } else {
                    self.rewrite(None, &mut node);
                }
                file += &format!("{} = {}\n", key(&option.key), inline(&node.item));
            }
        }
        file += "[params]\n";
        let added = self.secrets.keys().chain(self.tables.iter().map(|(param, ..)| param));
        file.extend(added.map(|param| format!("{param} = \"\"\n")));
        let queries: Vec<_> = root.section("bolt").iter().flat_map(|bolt| sql_texts(&bolt.node)).collect();
        for (name, item) in self.pipeline.params.iter() {
            match item {
                _ if !queries.iter().any(|sql| sql.contains(&format!("${name}"))) => {}
                Item::Text(text) if is_secret_name(name) => {
                    self.secrets.insert(name.clone(), text.clone());
                    file += &format!("{name} = \"\"\n");
                }
                item => file += &format!("{name} = {}\n", inline(item)),
            }
        }
        file
    }

    /// Returns the portable value of one option of the component or table `id`.
    pub fn option(&mut self, id: &str, option: &Entry) -> Node {
        let mut node = option.node.clone();
        let table = self.pipeline.tables.iter().find(|table| table.id == id);
        let component = self.pipeline.component(id);
        let path = table.and_then(|it| it.connector.local_path()).or_else(|| Some(component?.local_path()?.0));
        match (option.key.as_str(), path) {
            // SQL is never substituted, and a pattern's steps hold nothing else that could be.
            (key, _)
                if component.is_some_and(|it| it.section() == "bolt")
                    && (SQL_OPTIONS.contains(&key) || key == "steps") => {}
            ("path", Some(path)) if table.is_some_and(is_attached) => {
                node.item = self.attach(attachment_name("table", id, path), path);
            }
            ("schema_file", _) if component.is_some_and(|it| it.section() != "bolt") => {
                let path = PathBuf::from(node.item.to_text().unwrap_or_default());
                node.item = self.attach(attachment_name("schema", id, &path), &path);
            }
            ("model", _) if component.is_some_and(|it| it.type_name == OnnxOptions::TYPE) => {
                let path = node.item.to_text().unwrap_or_default();
                node.item = self.attach(format!("model-{id}.onnx"), Path::new(&path));
            }
            ("script", _) if component.is_some_and(|it| it.type_name == PythonOptions::TYPE) => {
                self.attach_script(&mut node);
            }
            (key @ ("command" | "files"), _) if component.is_some_and(|it| it.type_name == ShellOptions::TYPE) => {
                let Item::Array(items) = &mut node.item else { return node };
                for (index, item) in items.iter_mut().enumerate() {
                    let text = item.item.to_text().unwrap_or_default();
                    if key == "files" || is_shipped_argument(self.folder, index, &text) {
                        self.attach_script(item);
                    } else if index == 0 && text.contains('/') {
                        item.item =
                            Item::Text(escape_placeholders(&self.absolute(Path::new(&text), &item.span, false)));
                    } else if index == 0 || is_option_name(&text) {
                        self.rewrite(None, item);
                    } else {
                        // Only the program knows which of its arguments are passwords.
                        item.item = Item::Text(self.hide(text, &item.span));
                    }
                }
            }
            ("path", Some(path)) => {
                let is_source = matches!(component.map(|it| &it.kind), Some(Kind::Source { .. }));
                let is_pattern = is_source && path.to_string_lossy().contains(['*', '?', '[']);
                node.item = Item::Text(escape_placeholders(&self.absolute(path, &node.span, is_pattern)));
            }
            ("fields" | "labels" | "outputs", _) => self.rewrite(None, &mut node),
            (key, _) => self.rewrite(Some(key), &mut node),
        }
        node
    }

    /// Rewrites the strings in the value of an option. `key` is `None` where keys are the user's own names.
    fn rewrite(&mut self, key: Option<&str>, node: &mut Node) {
        let is_text = self.pipeline.coerced.contains(&node.span);
        if let Some(text) = node.item.to_text().filter(|_| is_text) {
            node.item = Item::Text(text);
        }
        if let Some(name) = node.get("secret").filter(|_| self.pipeline.secrets.contains(&node.span)) {
            let name = name.item.to_text().unwrap_or_default();
            node.entries_mut()[0].node.item = Item::Text(name.clone());
            self.stored.insert(name);
            return;
        }

        match &mut node.item {
            Item::Array(nodes) => nodes.iter_mut().for_each(|node| self.rewrite(key, node)),
            Item::Table(entries) => {
                for entry in entries {
                    self.rewrite(key.and(Some(entry.key.as_str())), &mut entry.node);
                }
            }
            Item::Text(text) => {
                let is_secret = self.pipeline.secrets.contains(&node.span) || !likely_secrets(text).is_empty();
                *text = match key {
                    Some(key) if key == "file" || key.ends_with("_file") => {
                        escape_placeholders(&self.absolute(Path::new(text), &node.span, false))
                    }
                    _ if is_secret || key.is_some_and(is_secret_name) => self.hide(std::mem::take(text), &node.span),
                    _ => escape_placeholders(text),
                };
            }
            Item::Bool(_) | Item::Int(_) | Item::Float(_) | Item::Datetime(_) => {}
        }
    }

    /// Moves a secret into a parameter, and returns its placeholder.
    fn hide(&mut self, secret: String, span: &Span) -> String {
        self.hidden.push(span.clone());
        let param = format!("__hidden_{}", self.secrets.len());
        let placeholder = format!("${{{param}}}");
        self.secrets.insert(param, secret);
        placeholder
    }

    /// Attaches the file or folder whose path is in `node` under its own name, and replaces the path.
    fn attach_script(&mut self, node: &mut Node) {
        let path = PathBuf::from(node.item.to_text().unwrap_or_default());
        node.item = self.attach(ShippedFile::new(self.folder.join(&path)).name(), &path);
    }

    /// Attaches a file as `name`, and returns the placeholder for its path in the slot.
    fn attach(&mut self, name: String, path: &Path) -> Item {
        let param = format!("__table_{}", self.tables.len());
        let placeholder = Item::Text(format!("${{{param}}}"));
        self.tables.push((param, name, self.folder.join(path)));
        placeholder
    }

    fn absolute(&mut self, path: &Path, span: &Span, is_pattern: bool) -> String {
        self.relative.extend(path.is_relative().then(|| span.clone()));

        let folder = self.base.to_string_lossy();
        let escape =
            |letter: char| if is_pattern && "*?[]".contains(letter) { format!("[{letter}]") } else { letter.into() };
        Path::new(&folder.chars().map(escape).collect::<String>()).join(path).to_string_lossy().into_owned()
    }
}
