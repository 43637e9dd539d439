//! Compiles text that a client has sent to a master. The submitted files are below the current folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use squall_control::edit::{PLAN, Plan};
use squall_formats::{IMPORTS_SUFFIX, pack_imports};
use squall_types::topology::Topology;
use squall_types::topology::settings::AUTOSCALE;

use super::mask::{self, Literals};
use super::portable::{Writer, is_attached};
use super::{Attachment, Deployment, PORTABLE, Worker, default_parallelism};
use crate::codes;
use crate::files::{Readable, submitted_name};
use crate::model::{Pipeline, owner};
use crate::other_results::OtherResults;
use crate::problem::{InvalidFile, Problems, Quotable};
use crate::secrets::{is_secret_name, likely_secrets};

/// A pipeline as a client has sent it.
pub struct Submitted<'a> {
    /// The pipeline file, without a byte order mark.
    pub text: &'a str,
    /// Overrides of its parameters.
    pub params: &'a [(String, String)],
    /// The names of the submitted files. No other file is read.
    pub files: &'a BTreeSet<String>,
    /// The folder on the workers against which relative data paths are resolved.
    pub base_folder: Option<&'a Path>,
    /// The revision of the state from which the pipeline [continues](Pipeline::continuing), if there is any.
    pub sql_revision: Option<u32>,
    /// Whether that state [lacks the results](Pipeline::without_implied_results) of materialized views.
    pub omits_results: bool,
    /// Whether that state has [compared rows with `now()` only once](Pipeline::keeping_arrival_filters).
    pub keeps_arrival_filters: bool,
    /// Whether its Kafka sinks were [at least once by default](Pipeline::keeping_at_least_once).
    pub keeps_at_least_once: bool,
    /// The topics to which it has written [Squall's own keys](Pipeline::keeping_keys).
    pub own_keys: &'a BTreeSet<String>,
    /// The components that start empty all the same.
    pub reset: &'a [String],
    /// The results of the cluster's pipelines.
    pub results: &'a OtherResults,
}

/// A compiled pipeline, with the facts that a master keeps about it.
#[non_exhaustive]
pub struct Compiled {
    /// The topology. The path of each attached file is its submitted name.
    pub deployment: Deployment,
    /// Whether the pipeline starts in one slot.
    pub is_compact: bool,
    /// Whether a path is relative to the base folder.
    pub uses_base_folder: bool,
    /// The parts of the submission that must not be shown.
    pub literals: Literals,
    /// The tables, topics and paths that the sinks write.
    pub targets: BTreeSet<String>,
    /// A text that is equal for versions with the same results. It can hold secrets.
    pub logic: String,
}

impl Submitted<'_> {
    /// Checks the text, and prepares it for these `workers`. With `may_compact`, a pipeline that does not set its size gets
    /// one executor for each component. `salt` is as for [`Pipeline::deploy`].
    ///
    /// # Errors
    /// Fails like [`Pipeline::deploy`], or if a file is missing, or a relative path has no base folder.
    pub fn compile(&self, workers: &[Worker], may_compact: bool, salt: u64) -> Result<Compiled, InvalidFile> {
        self.package(&self.parse()?, workers, may_compact, salt)
    }

    /// Like [`compile`](Self::compile), for an edit of a pipeline that [predates](Plan::predates_default) the default
    /// for checkpoints.
    ///
    /// # Errors
    /// Fails like [`compile`](Self::compile).
    pub fn compile_with_old_default(
        &self,
        workers: &[Worker],
        may_compact: bool,
        salt: u64,
    ) -> Result<Compiled, InvalidFile> {
        let mut pipeline = self.parse()?;
        pipeline.keep_old_default();
        self.package(&pipeline, workers, may_compact, salt)
    }

    fn parse(&self) -> Result<Pipeline, InvalidFile> {
        let readable = Readable::Submitted(self.files.clone());
        let pipeline = Pipeline::parse_new("the text", self.text.as_bytes(), self.params, &readable, self.results)?;
        let pipeline = pipeline.keeping_keys(self.own_keys)?;
        let pipeline = if self.keeps_at_least_once { pipeline.keeping_at_least_once()? } else { pipeline };
        let pipeline =
            if self.keeps_arrival_filters { pipeline.keeping_arrival_filters(self.reset)? } else { pipeline };
        let pipeline = match self.sql_revision {
            Some(revision) => pipeline.continuing(revision, self.reset)?,
            None => pipeline,
        };
        Ok(if self.omits_results { pipeline.without_implied_results(self.reset) } else { pipeline })
    }

    fn package(
        &self,
        pipeline: &Pipeline,
        workers: &[Worker],
        may_compact: bool,
        salt: u64,
    ) -> Result<Compiled, InvalidFile> {
        let base = self.base_folder.unwrap_or(Path::new(""));
        let mut writer = Writer::new(pipeline, Path::new(""), base);
        let file = writer.file();

        let mut problems = Problems::default();
        for span in writer.relative.iter().filter(|_| self.base_folder.is_none()) {
            let problem = problems.at(span, "a relative path needs a base folder").code(codes::NOT_FOR_CLUSTER);
            problem.help("write the absolute path on the workers, or set `base_folder` in the request");
        }
        for table in pipeline.tables.iter().filter(|table| is_attached(table)) {
            let span = pipeline.root.span_of(["table", &table.id, "path"]);
            table.connector.local_path().iter().for_each(|path| pipeline.readable.require(path, &span, &mut problems));
        }
        for (name, path) in &pipeline.deploy.attach {
            pipeline.readable.require(path, &pipeline.root.span_of(["deploy", "attach", name]), &mut problems);
        }
        for (key, value) in &pipeline.deploy.set {
            if !value.starts_with('{') && (is_secret_name(key) || !likely_secrets(value).is_empty()) {
                let problem =
                    problems.at(&pipeline.root.span_of(["deploy", "set", key]), "a setting cannot hold a secret");
                problem
                    .code(codes::NOT_FOR_CLUSTER)
                    .help("the masters store settings unencrypted; use `squall secrets set`");
            }
        }
        if !problems.is_empty() {
            return Err(problems.into_error(&pipeline.quotable));
        }

        let is_compact = may_compact && pipeline.leaves_placement_open();
        let parallelism = if is_compact { 1 } else { default_parallelism(workers) };
        let literals = mask::find(self.text, self.params, &writer.hidden);
        let uses_base_folder = !writer.relative.is_empty();

        let mut deployment = pipeline.package(writer, file, workers, parallelism, salt)?;
        for (_, attachment) in &mut deployment.attachments {
            if let Attachment::File(path) = attachment {
                *path = submitted_name(path).unwrap_or_default().into();
            }
        }

        let targets = pipeline.targets(base);
        Ok(Compiled { deployment, is_compact, uses_base_folder, literals, targets, logic: pipeline.logic() })
    }
}

impl Pipeline {
    /// Returns the files that a client must send with the text, by name. Leaves out those outside the current folder,
    /// which the master reports.
    pub fn files_to_submit(&self) -> BTreeMap<String, Attachment> {
        let mut writer = Writer::new(self, Path::new(""), Path::new(""));
        writer.file();

        let mut files = BTreeMap::new();
        for (_, _, path) in writer.tables.iter().filter(|(_, name, _)| name.starts_with("schema-")) {
            // Only a Protobuf schema has imports. The check has already reported an invalid one.
            if let Some((name, packed)) = submitted_name(path).zip(pack_imports(path).ok().flatten()) {
                files.insert(name + IMPORTS_SUFFIX, Attachment::Generated(packed));
            }
        }

        let attached = writer.tables.into_iter().map(|(_, _, path)| path).filter(|path| !path.is_dir());
        for path in attached.chain(self.deploy.attach.values().cloned()) {
            files.extend(submitted_name(&path).map(|name| (name, Attachment::File(path))));
        }

        for file in self.shipped_files() {
            // A folder that cannot be packed is listed as a file, which the client then fails to read.
            let (path, attachment) = match file.needs_packing().then(|| file.pack().ok()).flatten() {
                Some(archive) => (file.archive_path(), Attachment::Generated(archive)),
                None => (file.path().to_owned(), Attachment::File(file.path().to_owned())),
            };
            files.extend(submitted_name(&path).map(|name| (name, attachment)));
        }
        files
    }
}

/// Describes a submitted pipeline again with this release. Its attachments are the `files` in the current folder, and
/// keep their names.
///
/// # Errors
/// Fails if `old` is not a pipeline, or this release refuses its file.
pub fn recompile(old: &Topology, files: &BTreeSet<String>) -> Result<serde_json::Value, InvalidFile> {
    let invalid = |cause: String| {
        let mut problems = Problems::default();
        problems.general(cause).help("deploy its file again with `squall apply FILE`");
        problems.into_error(&Quotable::new("the submitted file", ""))
    };
    let portable = PORTABLE.get(&old.config).ok_or_else(|| invalid(format!("{} is not a pipeline", old.name)))?;

    let params =
        portable.params(|name| files.contains(name).then(|| PathBuf::from(".").join(name))).map_err(invalid)?;
    let mut pipeline = portable.parse(&params, Readable::Submitted(files.clone()))?;
    if old.checkpoints.is_none() && PLAN.get(&old.config).unwrap_or_default().predates_default() {
        pipeline.keep_old_default();
    }
    let mut topology = pipeline.describe(&portable, &pipeline)?;

    let Plan { implies_results, open_choices, dialect_keys, .. } = PLAN.get(&old.config).unwrap_or_default();
    if let Some(mut plan) = PLAN.get(&topology.config) {
        plan.open_choices.inherit(open_choices);
        PLAN.write(&mut topology.config, Plan { implies_results, dialect_keys, ..plan });
    }

    // The portable file lacks the settings from `[scaling]` and from flags.
    for (key, value) in &old.config {
        topology.config.entry(key.clone()).or_insert_with(|| value.clone());
    }
    for part in &mut topology.components {
        let find = |id: &str| old.components.iter().find(|it| it.id.as_str() == id);
        let before = find(part.id.as_str()).or_else(|| find(owner(part.id.as_str())));
        let range = before.and_then(|it| it.config.get_key_value(AUTOSCALE.key()));
        part.config.extend(range.map(|(key, range)| (key.clone(), range.clone())));
    }

    Ok(topology.validate().map_err(|invalid| pipeline.invalid_topology(&invalid))?.describe())
}
