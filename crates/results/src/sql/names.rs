//! Resolves the names of tables, and the functions that describe a session.

use std::sync::Arc;

use squall_sql::Parameter;
use squall_types::DataType;

use super::calls::{Argument, Call};
use super::context::Context;
use super::rewrite::{Name, Needs};
use super::system::{Directory, Relation, Rows, Viewer};
use crate::catalog::{Found, View};
use crate::error::{Error, Kind, Result, suggest};
use crate::sources::SourceTable;
use crate::table::Table;

const VERSION: &str = concat!("PostgreSQL 15.0 (Squall ", env!("CARGO_PKG_VERSION"), ")");

/// A table that a query names.
pub(super) enum Source {
    Result(Arc<Table>),
    Information(Rows),
}

/// Everything that a query reads.
pub(super) struct Inputs {
    /// In the order in which the query names them.
    pub sources: Vec<Source>,
    /// The keyed sources among them, by position. Their tables have no rows until those are loaded.
    pub unloaded: Vec<(usize, Arc<SourceTable>)>,
    /// Set if the query calls a function of the catalog.
    pub directory: Option<Directory>,
}

/// The catalog at the time of one statement.
struct Listing {
    directory: Directory,
    views: Vec<Arc<View>>,
}

fn not_in_catalog(schema: &str, name: &str) -> Error {
    let next_step = suggest(name, Relation::names_in(schema), "");
    Error::new(Kind::Unknown, format!("`{schema}` has no relation `{name}`"), next_step)
}

/// Returns the one of `known` that a name refers to.
fn named<'a>(name: &Name, known: &[&'a str]) -> Option<&'a str> {
    name.find(known.iter().copied()).map(|position| known[position])
}

impl Context {
    /// Finds the tables of a query. All its relations and functions see the same catalog.
    pub async fn inputs(&mut self, needs: &Needs) -> Result<Inputs> {
        let mut listing = if needs.catalog.calls_catalog { Some(self.listing().await?) } else { None };

        let mut sources = Vec::new();
        let mut unloaded = Vec::new();
        for table in &needs.tables {
            let Some(relation) = table.relation else {
                let found = self.find(&table.path).await.map_err(|error| error.at(table.offset))?;
                if let Found::Source(source) = &found {
                    unloaded.push((sources.len(), Arc::clone(source)));
                }
                sources.push(Source::Result(Arc::clone(found.outline())));
                continue;
            };

            let Listing { directory, views } = match &mut listing {
                Some(listing) => listing,
                empty => empty.insert(self.listing().await?),
            };
            sources.push(Source::Information(relation.rows(directory, views, &self.scope)));
        }

        let directory = listing.filter(|_| needs.catalog.calls_catalog).map(|listing| listing.directory);
        Ok(Inputs { sources, unloaded, directory })
    }

    async fn listing(&self) -> Result<Listing> {
        self.shared.catalog.listed().await?;
        let views = self.shared.catalog.views(&self.scope);

        let viewer = Viewer {
            user: self.user.clone(),
            database: self.database.clone(),
            search_path: self.search_path(),
            settings: self.settings(),
        };
        Ok(Listing { directory: Directory::new(viewer, &views, &self.scope), views })
    }

    async fn find(&mut self, path: &[Name]) -> Result<Found> {
        self.shared.catalog.listed().await?;

        let (pipeline, name) = match path {
            [.., schema, name] if Relation::is_system_schema(&schema.text) => {
                return Err(not_in_catalog(&schema.text, &name.text));
            }
            [schema, name] | [_, schema, name] => (self.pipeline(schema), name),
            [name] => (self.pipeline_of(name)?, name),
            _ => return Err(Error::new(Kind::InvalidQuery, "a name has too many parts", "write PIPELINE.RESULT")),
        };

        let view = self.view(&pipeline).await?;
        match view.find(&name.text, &self.scope) {
            Ok(Found::Result(table)) => Ok(Found::Result(table)),
            // A result takes precedence over a source, even if its name differs in case.
            exact => {
                match named(name, &view.names(&self.scope)).or_else(|| named(name, &view.source_names(&self.scope))) {
                    Some(name) => view.find(name, &self.scope),
                    None => exact,
                }
            }
        }
    }

    /// Returns the name of the pipeline that a schema refers to, which may not exist.
    fn pipeline(&self, schema: &Name) -> String {
        let catalog = &self.shared.catalog;
        if schema.is_quoted || catalog.watch(&schema.text, &self.scope).is_ok() {
            return schema.text.clone();
        }

        let views = catalog.views(&self.scope);
        let found = schema.find(views.iter().map(|view| view.pipeline.as_str()));
        found.map_or(&schema.text, |position| &views[position].pipeline).clone()
    }

    /// Returns the first pipeline of the search path that has a result, or else the only one of all. Sources count only
    /// if no result has the name.
    fn pipeline_of(&self, name: &Name) -> Result<String> {
        let views = self.shared.catalog.views(&self.scope);
        let mut owners = Vec::from_iter(views.iter().filter(|view| named(name, &view.names(&self.scope)).is_some()));
        if owners.is_empty() {
            owners.extend(views.iter().filter(|view| named(name, &view.source_names(&self.scope)).is_some()));
        }

        let owners = Vec::from_iter(owners.into_iter().map(|view| view.pipeline.as_str()));
        if let Some(first) = self.search_path().into_iter().find(|pipeline| owners.contains(&pipeline.as_str())) {
            return Ok(first);
        }

        let name = &name.text;
        match owners.as_slice() {
            [only] => Ok((*only).to_owned()),
            [] if name.starts_with("pg_") => Err(not_in_catalog("pg_catalog", name)),
            [] => {
                let known = views
                    .iter()
                    .flat_map(|view| view.names(&self.scope).into_iter().map(|it| format!("{}.{it}", view.pipeline)));
                let known = Vec::from_iter(known);
                let if_none = "apply a pipeline that has a [result.NAME] section";
                let next_step = suggest(name, known.iter().map(String::as_str), if_none);
                let quotes = if known.iter().any(|it| it.contains('-')) {
                    "; write a name with a hyphen in double quotes"
                } else {
                    ""
                };
                Err(Error::new(Kind::Unknown, format!("unknown result `{name}`"), next_step + quotes))
            }
            several => {
                let cause = format!("the pipelines {} all have a result `{name}`", several.join(", "));
                Err(Error::new(Kind::InvalidQuery, cause, format!("write PIPELINE.{name}")))
            }
        }
    }

    /// Evaluates a function that describes the session. `given` are the client's parameters if the query is to run.
    pub async fn call(&mut self, call: &Call, given: Option<&[Parameter]>) -> Result<Parameter> {
        let (text, data_type) = match call {
            Call::Now => (Some(self.now().to_string()), DataType::Timestamp),
            Call::LocalNow => (Some(self.local_now()?), DataType::Timestamp),
            Call::Today => (Some(self.local_now()?), DataType::Date),
            Call::Version => (Some(VERSION.to_owned()), DataType::Text),
            Call::Database => (Some(self.database.clone()), DataType::Text),
            Call::Schema => (self.current_schema().await?, DataType::Text),
            Call::User => (Some(self.user.clone()), DataType::Text),
            Call::Process => (Some(self.process_id.to_string()), DataType::Int),
            Call::UnlockAll => (Some(String::new()), DataType::Text),
            Call::Setting { name, is_optional: true } => (self.setting(name).ok(), DataType::Text),
            Call::Setting { name, is_optional: false } => (Some(self.setting(name)?), DataType::Text),
            Call::SetSetting(arguments) => {
                (given.map(|given| self.change_setting(arguments, given)).transpose()?, DataType::Text)
            }
            Call::Position(pipeline) => (Some(self.view(pipeline).await?.freshness().position), DataType::Text),
        };
        Ok(Parameter { text, data_type: Some(data_type) })
    }

    async fn current_schema(&self) -> Result<Option<String>> {
        let directory = self.listing().await?.directory;
        Ok(directory.searched_schemas().first().map(|name| (*name).to_owned()))
    }

    fn change_setting(&mut self, arguments: &[Argument; 3], given: &[Parameter]) -> Result<String> {
        let [name, value, is_local] = arguments.each_ref().map(|argument| argument.text(given));
        let is_local = is_local.is_some_and(|text| ["t", "true", "on", "yes", "1"].contains(&&*text.to_lowercase()));
        self.set_config(name.unwrap_or_default(), value, is_local)
    }
}
