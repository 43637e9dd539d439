//! The links between the pipelines of a folder.

use std::cell::RefCell;
use std::collections::BTreeSet;

use squall_types::contract::{self, Mismatch, ResultCatalog, ResultRead, ResultSchemas};
use squall_types::strip_bom;

use crate::build::Target;
use crate::document::params::Params;
use crate::document::{self, Node};
use crate::model::{DeployedSinks, Pipeline};
use crate::problem::{InvalidFile, Problems};
use crate::{MAX_FILE_BYTES, codes, other_results, sql_file};

/// A pipeline's name, and the pipelines of its cluster whose results it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Links {
    /// The pipeline's name.
    pub name: String,
    /// The pipelines that it reads by name, as in `FROM shop.totals`. It cannot be checked without their results.
    pub named: BTreeSet<String>,
    /// The pipelines that its `result` sources read.
    pub declared: BTreeSet<String>,
}

impl Links {
    /// Finds the links of a file without checking it. Returns `None` if its errors hide them.
    pub fn of(file: &str, contents: &[u8], params: &[(String, String)]) -> Option<Self> {
        let text = strip_bom(str::from_utf8(contents).ok().filter(|text| text.len() <= MAX_FILE_BYTES)?);
        let problems = &mut Problems::default();

        let mut root = if sql_file::is_script(file, text) {
            let queries = RefCell::new(None);
            let keep = |root: Node, _: &mut Problems| {
                queries.replace(Some(root));
                Vec::new()
            };
            sql_file::parse(file, text, &BTreeSet::new(), &DeployedSinks::default(), keep, problems);
            queries.into_inner()?
        } else {
            document::parse(text, problems)?
        };
        Params::new(&root, params, problems).substitute(&mut root, problems);

        let (named, declared) = other_results::pipelines_read(&root);
        Some(Self { name: root.get("name")?.as_text()?.to_owned(), named, declared })
    }

    /// Returns `true` if the pipeline reads a result of `other`.
    pub fn reads(&self, other: &str) -> bool {
        self.declared.contains(other) || self.named.iter().any(|name| name.eq_ignore_ascii_case(other))
    }
}

impl Pipeline {
    /// Returns the results that this pipeline declares, and those that it reads.
    ///
    /// # Errors
    /// Fails if a read does not fit a pipeline in `catalog`.
    pub fn contract(&self, catalog: &ResultCatalog) -> Result<(ResultSchemas, Vec<ResultRead>), InvalidFile> {
        // Only a topology with checkpoints has results.
        let builder = self.build(1, Target::Served)?;
        let reads = contract::read_by(builder.topology());

        let mut problems = Problems::default();
        for read in &reads {
            let name = read.name();
            let is_source = |node: &&Node| node.get("result").and_then(Node::as_text) == Some(&name);
            let source = self.root.section("spout").iter().map(|it| &it.node).find(is_source).unwrap_or(&self.root);

            for mismatch in catalog.get(&read.pipeline).map_or_default(|results| read.obstacles(results)) {
                let option = match mismatch {
                    Mismatch::NoResult => "result",
                    Mismatch::NoColumn(_) | Mismatch::Type { .. } => "fields",
                    Mismatch::Key { .. } => "key",
                };
                let problem = problems.at(&source.span_of([option]), format!("`{name}` {mismatch}"));
                problem.code(codes::UNREADABLE_RESULT).help(format!("correct the source's `{option}`"));
            }
        }

        if !problems.is_empty() {
            return Err(problems.into_error(&self.quotable));
        }
        Ok((contract::declared_by(builder.topology()), reads))
    }
}
