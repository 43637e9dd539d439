//! Links rustdoc's descriptions of several crates into that of one crate.
//!
//! `cargo-semver-checks` does not follow a re-export into another crate, so it would report a moved item as removed and
//! miss any change to it. In the linked description, each crate is a module and every re-export leads to its item.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

/// The keys whose numbers, or lists of numbers, are the IDs of items.
const ID_KEYS: [&str; 8] = ["id", "parent", "items", "impls", "implementations", "fields", "variants", "tuple"];

/// The item IDs and crate numbers of the nth crate are moved up by n times this.
const STRIDE: u64 = 1 << 24;

/// The ID of the linked crate's root. The IDs after it, up to [`STRIDE`], are free for other new items.
const ROOT: u64 = 0;

/// The description of a crate whose root is empty until modules are [exported](Self::export).
pub struct Linked {
    description: Value,
    /// The items that the crates define, by kind and path.
    definitions: HashMap<String, u64>,
    next_id: u64,
}

impl Linked {
    /// Links the descriptions of crates.
    pub fn new(crates: Vec<Value>) -> Self {
        let crates: Vec<_> = (1..).map(|number| number * STRIDE).zip(crates).collect();
        let mut definitions = HashMap::new();
        for (offset, description) in &crates {
            let own = paths(description).filter(|(_, summary)| summary["crate_id"] == 0);
            definitions.extend(own.map(|(id, summary)| (key_of(summary), id + offset)));
        }

        let mut linked = json!({ "index": {}, "paths": {}, "external_crates": {} });
        for (offset, description) in crates {
            append(&mut linked, description, offset, &definitions);
        }

        let root = json!({ "module": { "is_crate": true, "items": [], "is_stripped": false } });
        linked["root"] = ROOT.into();
        linked["index"][ROOT.to_string()] = item(ROOT, Some("api"), &root);
        linked["paths"][ROOT.to_string()] = json!({ "crate_id": 0, "path": ["api"], "kind": "module" });
        Self { description: linked, definitions, next_id: ROOT + 1 }
    }

    /// Re-exports `module` at `path`. Returns `false` if the module or the parent of `path` does not exist.
    #[must_use]
    pub fn export(&mut self, module: &str, path: &str) -> bool {
        let find = |path: &str| self.definitions.get(&format!("module {path}")).copied();
        let (parent, name) = path.rsplit_once("::").map_or((Some(ROOT), path), |(parent, name)| (find(parent), name));
        let Some((parent, target)) = parent.zip(find(module)) else { return false };

        let id = self.next_id;
        self.next_id += 1;

        let index = &mut self.description["index"];
        let import = json!({ "use": { "source": module, "name": name, "id": target, "is_glob": false } });
        index[id.to_string()] = item(id, None, &import);
        let items = index[parent.to_string()]["inner"]["module"]["items"].as_array_mut();
        items.map(|items| items.push(id.into())).is_some()
    }

    /// Returns the description in rustdoc's format.
    pub fn to_json(&self) -> String {
        self.description.to_string()
    }
}

/// Returns the summaries of the items that a crate defines or refers to, with their IDs.
fn paths(description: &Value) -> impl Iterator<Item = (u64, &Value)> {
    let paths = description["paths"].as_object().into_iter().flatten();
    paths.filter_map(|(id, summary)| Some((id.parse().ok()?, summary)))
}

/// Returns an item's kind and path, which are the same in the descriptions of all crates.
fn key_of(summary: &Value) -> String {
    let path: Vec<_> = summary["path"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    format!("{} {}", summary["kind"].as_str().unwrap_or_default(), path.join("::"))
}

/// Adds a crate to `linked`, and points its references to other linked crates at their definitions.
fn append(linked: &mut Value, description: Value, offset: u64, definitions: &HashMap<String, u64>) {
    let foreign = paths(&description).filter(|(_, summary)| summary["crate_id"] != 0);
    let resolved = foreign.filter_map(|(id, summary)| Some((id, *definitions.get(&key_of(summary))?)));
    let ids = Renumbering { offset, resolved: resolved.collect() };

    let Value::Object(description) = description else { return };
    for (section, content) in description {
        match (section.as_str(), content) {
            ("index" | "paths", Value::Object(entries)) => {
                for (id, mut entry) in numbered(entries).filter(|(id, _)| !ids.resolved.contains_key(id)) {
                    ids.apply("", &mut entry);
                    linked[&section][(id + offset).to_string()] = entry;
                }
            }
            ("external_crates", Value::Object(entries)) => {
                numbered(entries).for_each(|(number, entry)| linked[&section][(number + offset).to_string()] = entry);
            }
            // The other sections, such as the format's version, are the same for all crates.
            (_, content) => linked[&section] = content,
        }
    }
}

fn numbered(entries: Map<String, Value>) -> impl Iterator<Item = (u64, Value)> {
    entries.into_iter().filter_map(|(number, entry)| Some((number.parse().ok()?, entry)))
}

/// Maps the numbers in one crate's description to those in the linked one.
struct Renumbering {
    offset: u64,
    /// The new IDs of the items that other linked crates define.
    resolved: HashMap<u64, u64>,
}

impl Renumbering {
    /// Renumbers a value that is stored under `key`.
    fn apply(&self, key: &str, value: &mut Value) {
        match (value.as_u64(), value) {
            // Crate 0 is the described crate, which all linked crates become.
            (Some(number @ 1..), value) if key == "crate_id" => *value = (number + self.offset).into(),
            (Some(id), value) if ID_KEYS.contains(&key) => {
                *value = self.resolved.get(&id).copied().unwrap_or(id + self.offset).into();
            }
            (_, Value::Array(items)) => items.iter_mut().for_each(|item| self.apply(key, item)),
            (_, Value::Object(links)) if key == "links" => links.values_mut().for_each(|id| self.apply("id", id)),
            (_, Value::Object(fields)) => fields.iter_mut().for_each(|(key, field)| self.apply(key, field)),
            _ => {}
        }
    }
}

fn item(id: u64, name: Option<&str>, inner: &Value) -> Value {
    json!({
        "id": id, "crate_id": 0, "name": name, "span": null, "visibility": "public", "docs": null, "links": {},
        "attrs": [], "deprecation": null, "inner": inner,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Links `facade`, which re-exports `base::Row`, with `base`. Both crates use the IDs 1 and 2.
    fn linked() -> Linked {
        let summary = |krate: u64, kind: &str, path: &[&str]| json!({ "crate_id": krate, "kind": kind, "path": path });
        let module = json!({ "module": { "items": [2] } });
        let facade = json!({
            "index": { "1": item(1, Some("facade"), &module), "2": item(2, None, &json!({ "use": { "id": 3 } })) },
            "paths": { "1": summary(0, "module", &["facade"]), "3": summary(7, "struct", &["base", "Row"]) },
        });
        let base = json!({
            "index": { "1": item(1, Some("base"), &module), "2": item(2, Some("Row"), &json!({ "struct": {} })) },
            "paths": { "1": summary(0, "module", &["base"]), "2": summary(0, "struct", &["base", "Row"]) },
        });
        Linked::new(vec![facade, base])
    }

    /// Returns the item that a module's entry at `position` re-exports.
    fn follow<'a>(linked: &'a Linked, module: &Value, position: usize) -> &'a Value {
        let index = &linked.description["index"];
        let import = &index[module["inner"]["module"]["items"][position].to_string()];
        &index[import["inner"]["use"]["id"].to_string()]
    }

    #[test]
    fn a_re_export_leads_to_the_item_of_the_other_crate() {
        let mut linked = linked();
        assert!(linked.export("facade", "facade"));
        assert!(linked.export("base", "facade::moved"));

        let facade = follow(&linked, &linked.description["index"][ROOT.to_string()], 0);
        assert_eq!(follow(&linked, facade, 0)["name"], "Row");
        assert_eq!(follow(&linked, facade, 1)["name"], "base");
    }

    #[test]
    fn a_missing_module_cannot_be_exported() {
        assert!(!linked().export("gone", "gone"));
        assert!(!linked().export("base", "gone::base"));
    }
}
