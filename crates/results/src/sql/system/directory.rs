//! The schemas and relations that one caller sees, with their OIDs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use squall_daemon::Sha256;
use squall_sql::NominalType;
use squall_types::Column;
use squall_types::result::Scope;

use super::identifiers::{self, quote};
use super::relations::{CATALOG, Form, INFORMATION, RELATIONS, Relation};
use super::types::{self, Type};
use crate::catalog::View;

/// The OID of the only role, which is the session's user and owns everything.
pub(super) const OWNER: u32 = 10;
pub(super) const DATABASE: u32 = 5;
pub(super) const CATALOG_OID: u32 = 11;
const INFORMATION_OID: u32 = 12_000;
/// Clients take a lower OID for one of the system's own.
const FIRST_OID: u32 = 16_384;
/// A result takes this many OIDs: its own, and those of its index and its primary key.
const BLOCK: u32 = 3;

/// The session for which the catalog is computed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Viewer {
    pub user: String,
    pub database: String,
    pub search_path: Vec<String>,
    /// The name and the value of each setting.
    pub settings: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClassKind {
    Table,
    View,
    /// The index of a primary key.
    Index,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Attribute {
    pub name: String,
    type_oid: u32,
    pub modifier: i32,
}

/// An entry of `pg_class`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Class {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    pub kind: ClassKind,
    /// A result has none until it can be read.
    pub attributes: Vec<Attribute>,
    /// For a table, the positions of the columns of its primary key.
    pub key: Vec<usize>,
    pub bytes: u64,
}

/// A result's identity, as a primary key.
pub(super) struct PrimaryKey<'a> {
    pub oid: u32,
    pub table: &'a Class,
    pub index: &'a Class,
}

/// Everything that the catalog tells one statement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(super) viewer: Viewer,
    /// The OID of each schema.
    pub(super) schemas: BTreeMap<String, u32>,
    pub(super) classes: BTreeMap<u32, Class>,
    /// The OIDs of the classes with each name.
    by_name: BTreeMap<String, Vec<u32>>,
    /// The OIDs of the tables that are sources, and of their indexes.
    sources: BTreeSet<u32>,
}

/// Derives an OID from a name, so that it is the same on every server and after a restart. It is the first of a block.
pub(super) fn oid_of(name: &str) -> u32 {
    // Some clients hold an OID in a signed int. The rest of that range is left for names with the same hash.
    const BLOCKS: u32 = 700_000_000;

    let [a, b, c, d, ..] = Sha256::of(name.as_bytes());
    FIRST_OID + u32::from_be_bytes([a, b, c, d]) % BLOCKS * BLOCK
}

impl Attribute {
    pub fn of(column: &Column, nominal: NominalType) -> Self {
        let is_list = column.data_type.item().is_some();
        let local =
            Type::named(if is_list { "_timestamp" } else { "timestamp" }).filter(|_| nominal == NominalType::Local);

        let type_oid = local.unwrap_or_else(|| Type::of(column.data_type)).oid;
        Self { name: column.name.clone(), type_oid, modifier: types::modifier(column.data_type) }
    }

    pub fn own_type(&self) -> &'static Type {
        Type::with_oid(self.type_oid).expect("the OID was taken from a type")
    }
}

impl Class {
    fn of_system(relation: &Relation) -> Self {
        let attribute =
            |(name, own): &(&str, &Type)| Attribute { name: (*name).to_owned(), type_oid: own.oid, modifier: -1 };
        Self {
            oid: relation.oid,
            schema: relation.schema.to_owned(),
            name: relation.name.to_owned(),
            kind: if relation.form == Form::Table { ClassKind::Table } else { ClassKind::View },
            attributes: relation.columns.iter().map(attribute).collect(),
            key: Vec::new(),
            bytes: 0,
        }
    }

    pub fn is_result(&self) -> bool {
        self.kind == ClassKind::Table && self.oid >= FIRST_OID
    }

    pub fn qualified_name(&self) -> String {
        format!("{}.{}", quote(&self.schema), quote(&self.name))
    }
}

impl PrimaryKey<'_> {
    /// Returns the numbers of its columns in the table, from 1.
    pub fn numbers(&self) -> Vec<i64> {
        self.table.key.iter().map(|position| *position as i64 + 1).collect()
    }

    /// Returns its columns as a definition lists them.
    pub fn column_list(&self) -> String {
        Vec::from_iter(self.index.attributes.iter().map(|it| quote(&it.name))).join(", ")
    }

    pub fn index_definition(&self, table_name: &str) -> String {
        format!("CREATE UNIQUE INDEX {} ON {table_name} USING btree ({})", quote(&self.index.name), self.column_list())
    }
}

impl Directory {
    /// Lists the results and sources of `views` that are in the scope.
    pub fn new(viewer: Viewer, views: &[Arc<View>], scope: &Scope) -> Self {
        let mut directory = Self::of_system(viewer);

        for view in views.iter().filter(|view| !Relation::is_system_schema(&view.pipeline)) {
            let sources = view.source_names(scope);
            let names = [view.names(scope), sources.clone()].concat();

            for name in &names {
                let oid = directory.add_table(view, name, scope);
                directory.add_index(oid, &names);
                if sources.contains(name) {
                    directory.sources.extend([oid, oid + 1]);
                }
            }
        }
        directory
    }

    /// Adds a result or a source, and returns its OID.
    fn add_table(&mut self, view: &View, name: &str, scope: &Scope) -> u32 {
        let Ok(found) = view.find(name, scope) else {
            return self.add_result(&view.pipeline, name, Vec::new(), &[], 0);
        };

        let table = found.outline();
        let columns = table.layout.columns.iter().zip(&table.nominal);
        let attributes = columns.map(|(column, nominal)| Attribute::of(column, *nominal)).collect();
        self.add_result(&view.pipeline, name, attributes, &table.layout.identity, table.bytes)
    }

    pub(super) fn of_system(viewer: Viewer) -> Self {
        let schemas = BTreeMap::from([(CATALOG.to_owned(), CATALOG_OID), (INFORMATION.to_owned(), INFORMATION_OID)]);
        let mut directory =
            Self { viewer, schemas, classes: BTreeMap::new(), by_name: BTreeMap::new(), sources: BTreeSet::new() };

        for relation in RELATIONS.iter().filter(|relation| relation.form != Form::Function) {
            directory.add(Class::of_system(relation));
        }
        directory
    }

    fn add(&mut self, class: Class) {
        self.by_name.entry(class.name.clone()).or_default().push(class.oid);
        self.classes.insert(class.oid, class);
    }

    /// Adds a result, and returns its OID.
    pub(super) fn add_result(
        &mut self,
        schema: &str,
        name: &str,
        attributes: Vec<Attribute>,
        key: &[usize],
        bytes: u64,
    ) -> u32 {
        if !self.schemas.contains_key(schema) {
            let mut oid = oid_of(schema);
            while self.schemas.values().any(|taken| *taken == oid) {
                oid += BLOCK;
            }
            self.schemas.insert(schema.to_owned(), oid);
        }

        let mut oid = oid_of(&format!("{schema}.{name}"));
        while self.classes.contains_key(&oid) {
            oid += BLOCK;
        }
        self.add(Class {
            oid,
            schema: schema.to_owned(),
            name: name.to_owned(),
            kind: ClassKind::Table,
            attributes,
            key: key.to_vec(),
            bytes,
        });
        oid
    }

    /// Adds the index of a result that has an identity. `taken` are the names of the results in its schema.
    pub(super) fn add_index(&mut self, result: u32, taken: &[&str]) {
        let Some(table) = self.classes.get(&result).filter(|table| !table.key.is_empty()) else { return };

        let mut name = format!("{}_pkey", table.name);
        let mut number = 0;
        while taken.contains(&name.as_str()) {
            number += 1;
            name = format!("{}_pkey{number}", table.name);
        }

        let attributes = table.key.iter().map(|position| table.attributes[*position].clone()).collect();
        let schema = table.schema.clone();
        self.add(Class {
            oid: result + 1,
            schema,
            name,
            kind: ClassKind::Index,
            attributes,
            key: Vec::new(),
            bytes: 0,
        });
    }

    pub(super) fn namespace_of(&self, class: &Class) -> u32 {
        self.schemas[&class.schema]
    }

    /// Returns the tables and the views.
    pub(super) fn readable(&self) -> impl Iterator<Item = &Class> {
        self.classes.values().filter(|class| class.kind != ClassKind::Index)
    }

    pub(super) fn primary_keys(&self) -> impl Iterator<Item = PrimaryKey<'_>> {
        self.classes.keys().filter_map(|oid| self.key_with_index(*oid))
    }

    pub(super) fn key_with_index(&self, oid: u32) -> Option<PrimaryKey<'_>> {
        let index = self.classes.get(&oid).filter(|class| class.kind == ClassKind::Index)?;
        Some(PrimaryKey { oid: oid + 1, table: self.classes.get(&(oid - 1))?, index })
    }

    /// Returns the class that a name without a schema refers to: the first on the search path, or else the only one.
    /// Sources count only if nothing else has the name.
    fn unqualified(&self, name: &str) -> Option<&Class> {
        let all = self.by_name.get(name)?.iter().map(|oid| &self.classes[oid]);
        let mut candidates = Vec::from_iter(all.filter(|class| class.schema != INFORMATION));
        if candidates.iter().any(|class| !self.sources.contains(&class.oid)) {
            candidates.retain(|class| !self.sources.contains(&class.oid));
        }

        let mut path = [CATALOG].into_iter().chain(self.viewer.search_path.iter().map(String::as_str));
        let first = path.find_map(|schema| candidates.iter().find(|class| class.schema == schema));
        first.or_else(|| candidates.first().filter(|_| candidates.len() == 1)).copied()
    }

    /// Returns `true` if a query can name a class without its schema.
    pub(super) fn is_visible(&self, class: &Class) -> bool {
        self.unqualified(&class.name).is_some_and(|found| found.oid == class.oid)
    }

    /// Returns the shortest name by which a query can refer to a class.
    pub(super) fn shortest_name(&self, class: &Class) -> String {
        if self.is_visible(class) { quote(&class.name) } else { class.qualified_name() }
    }

    /// Finds a class by its OID in digits, or by its name as a query would write it.
    pub(super) fn class(&self, written: &str) -> Option<&Class> {
        if let Ok(oid) = written.parse() {
            return self.classes.get(&oid);
        }

        match identifiers::parse(written)?.as_slice() {
            [name] => self.unqualified(name),
            [schema, name] | [_, schema, name] => {
                self.by_name.get(name)?.iter().map(|oid| &self.classes[oid]).find(|class| class.schema == *schema)
            }
            _ => None,
        }
    }

    /// Returns the pipelines in which a name without a schema is found: those on the search path, then those with
    /// results, and then the others.
    pub fn searched_schemas(&self) -> Vec<&str> {
        let results = self.classes.values().filter(|class| !self.sources.contains(&class.oid));
        let with_results = BTreeSet::from_iter(results.map(|class| &class.schema));

        let mut searched = Vec::new();
        for name in self.viewer.search_path.iter().chain(with_results).chain(self.schemas.keys()).map(String::as_str) {
            if self.schemas.contains_key(name) && !Relation::is_system_schema(name) && !searched.contains(&name) {
                searched.push(name);
            }
        }
        searched
    }
}
