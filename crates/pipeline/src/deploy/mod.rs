//! Prepares a pipeline for a cluster, and rebuilds it in a slot.
//!
//! The description carries a portable form of the file, which holds no secret.

mod edit_plan;
mod facts;
mod logic;
mod mask;
mod portable;
mod released;
mod spelling;
mod submitted;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use squall::{Column, TopologyBuilder};
use squall_control::edit::{PLAN, Plan};
use squall_formats::{IMPORTS_SUFFIX, pack_imports};
use squall_types::setting::Setting;
use squall_types::topology::settings::{
    GUARANTEES, LISTENS, OPEN_TIMEOUT, OUTLINE, PIPELINE, PipelineFile, ROLLBACK_ON_FAILURES, SINGLE_TASK,
    SinkGuarantee,
};
use squall_types::topology::{Config, Topology};

pub use self::mask::Literals;
use self::portable::{Portable, SECRETS, Writer, attachment_name, is_attached};
pub use self::submitted::{Compiled, Submitted, recompile};
use crate::build::Target;
use crate::check::scaling;
use crate::files::Readable;
use crate::guarantee::Guarantee;
use crate::keys::DeployKeys;
use crate::model::{Component, Kind, Pipeline, Table, owner};
use crate::outline::ComponentOutline;
use crate::problem::{InvalidFile, Problems, Span};
use crate::{codes, scripts};

/// The whole value of [`PIPELINE`] in a submission.
const PORTABLE: Setting<Portable> = Setting::new(PIPELINE.key());
/// The size limit of the columns in a description.
const MAX_OUTLINE_BYTES: usize = 128 << 10;
/// The highest default parallelism on a cluster. It leaves each executor eight of the default key groups.
const MAX_DEFAULT_PARALLELISM: u32 = 128;

/// A worker that could run the topology.
#[derive(Clone, Debug)]
pub struct Worker {
    /// The host in the worker's address. Workers with the same host share a file system.
    pub host: String,
    /// The number of cores.
    pub cores: u32,
    /// The worker's tags.
    pub tags: Vec<String>,
}

/// A file to ship with the topology.
pub enum Attachment {
    /// A file on this machine.
    File(PathBuf),
    /// Contents that must not be shown or left on disk.
    Secret(Vec<u8>),
    /// Contents that were generated for the submission.
    Generated(Vec<u8>),
}

/// Everything that `submit` sends besides the package.
#[non_exhaustive]
pub struct Deployment {
    /// The topology's description.
    pub description: serde_json::Value,
    /// The files to attach, by name.
    pub attachments: Vec<(String, Attachment)>,
    /// The key `slots`.
    pub slots: Option<u32>,
    /// The section `[deploy]`.
    pub options: DeployKeys,
    /// The stored secrets that the pipeline refers to.
    pub secrets: BTreeSet<String>,
}

/// Builds the topology of a submitted file in a slot. Returns `None` if `config` is not that of a pipeline file.
pub fn rebuild(config: &Config) -> Option<Result<TopologyBuilder, String>> {
    PORTABLE.read(config).transpose().map(|portable| {
        let portable = portable.map_err(|error| error.to_string())?;
        let pipeline = portable.parse(&portable.params(squall::attachment)?, Readable::Any);

        let build = |mut pipeline: Pipeline| {
            // The default depends on earlier versions, and on the type of a sink's file. The description has decided.
            let plan = PLAN.get(config).unwrap_or_default();
            pipeline.settle_checkpoints(plan.has_checkpoints);
            pipeline.allow_deletions(&plan);
            pipeline.build(portable.parallelism, Target::Cluster)
        };
        pipeline.and_then(build).map_err(|invalid| {
            invalid.problems().iter().map(|problem| problem.message.as_str()).collect::<Vec<_>>().join("; ")
        })
    })
}

impl Pipeline {
    /// Prepares the pipeline for a cluster with these `workers`. Relative paths are resolved against `folder`.
    ///
    /// `salt` must be random. It is stored with the secrets, so that their attachment's hash does not reveal them.
    ///
    /// # Errors
    /// Fails if a component needs standard input, or a local path that the workers may not share.
    pub fn deploy(&self, workers: &[Worker], folder: &Path, salt: u64) -> Result<Deployment, InvalidFile> {
        let mut writer = Writer::new(self, folder, folder);
        let file = writer.file();
        self.package(writer, file, workers, default_parallelism(workers), salt)
    }

    /// Completes a deployment from the portable `file` that `writer` has written.
    fn package(
        &self,
        writer: Writer<'_>,
        file: String,
        workers: &[Worker],
        parallelism: u32,
        salt: u64,
    ) -> Result<Deployment, InvalidFile> {
        let Writer { folder, mut secrets, tables, stored, .. } = writer;

        let mut problems = Problems::default();
        self.components.iter().for_each(|component| self.check_placement(component, workers, &mut problems));
        let scripts = scripts::find(&self.root, folder, &mut problems);
        let imports = self.schema_imports(folder, &mut problems);
        if folder.to_str().is_none() {
            problems.general("the path of the current folder is not UTF-8").help("submit from another folder");
        }
        if !problems.is_empty() {
            return Err(problems.into_error(&self.quotable));
        }

        let portable = Portable {
            file,
            parallelism,
            tables: tables.iter().map(|(param, name, _)| (param.clone(), name.clone())).collect(),
            has_secrets: !secrets.is_empty(),
            sql_revision: self.revision,
        };
        // The description comes from the portable file, as the slot's code does, so that the two cannot differ.
        let paths = tables.iter().map(|(param, _, path)| (param.clone(), path.to_string_lossy().into_owned()));
        let params: Vec<_> = secrets.clone().into_iter().chain(paths).collect();
        let mut parsed = portable.parse(&params, self.readable.clone())?;
        parsed.settle_checkpoints(self.has_checkpoints());
        let topology = self.describe(&portable, &parsed)?;
        let validate = |topology: Topology| topology.validate().map_err(|invalid| self.invalid_topology(&invalid));
        let description = validate(scaling::apply(self, validate(topology)?))?.describe();

        let mut attachments: Vec<_> =
            tables.into_iter().map(|(_, name, path)| (name, Attachment::File(path))).collect();
        // Several components can have one script.
        attachments.retain(|(name, _)| !scripts.contains_key(name));
        for (name, file) in scripts {
            attachments.push((name, file.archive.map_or(Attachment::File(file.path), Attachment::Generated)));
        }
        attachments.extend(imports);
        attachments
            .extend(self.deploy.attach.iter().map(|(name, it)| (name.clone(), Attachment::File(folder.join(it)))));
        if portable.has_secrets {
            secrets.insert(String::new(), salt.to_string());
            attachments.push((SECRETS.to_owned(), Attachment::Secret(serde_json::json!(secrets).to_string().into())));
        }

        Ok(Deployment {
            description,
            attachments,
            slots: self.top.slots,
            options: self.deploy.clone(),
            secrets: stored,
        })
    }

    /// Builds the topology that a slot builds from `portable`, and adds the settings that the cluster reads.
    fn describe(&self, portable: &Portable, parsed: &Self) -> Result<Topology, InvalidFile> {
        let mut topology = parsed.build(portable.parallelism, Target::Cluster)?.topology().clone();
        PORTABLE.write(&mut topology.config, portable.clone());
        OUTLINE.write(&mut topology.config, self.columns_setting());
        let plan = Plan {
            implies_results: !self.omits_results,
            open_choices: self.open_choices(),
            dialect_keys: self.topics_with_dialect_keys(),
            ..parsed.edit_plan(&topology)
        };
        PLAN.write(&mut topology.config, plan);
        self.describe_clock(&mut topology.config);
        self.describe_keys(&mut topology.config);

        let guarantees = self.components.iter().filter_map(|sink| {
            let Guarantee { level, reasons } = self.guarantee(sink)?;
            Some((sink.id.clone(), SinkGuarantee { level: level.to_owned(), reasons, fenced: self.is_fenced(sink) }))
        });
        GUARANTEES.write(&mut topology.config, guarantees.collect());

        for part in &mut topology.components {
            part.tags.extend(self.component(owner(part.id.as_str())).and_then(|it| it.common.tag.clone()));
            if self.component(part.id.as_str()).and_then(Component::source_facts).is_some_and(|facts| facts.listens) {
                LISTENS.write(&mut part.config, true);
            }
            if self.component(part.id.as_str()).is_some_and(Component::is_single_task) {
                SINGLE_TASK.write(&mut part.config, true);
            }
        }

        if let Some(timeout) = self.deploy.open_timeout() {
            OPEN_TIMEOUT.write(&mut topology.config, timeout);
        }
        topology.isolated = self.deploy.stop_when_isolated();
        if self.deploy.ignore_failures {
            ROLLBACK_ON_FAILURES.write(&mut topology.config, false);
        }
        Ok(topology)
    }

    /// Returns an attachment for each `.proto` file that imports other files.
    fn schema_imports(&self, folder: &Path, problems: &mut Problems) -> Vec<(String, Attachment)> {
        let mut attachments = Vec::new();
        for entry in ["spout", "sink"].into_iter().flat_map(|section| self.root.section(section)) {
            let text = |key: &str| entry.node.get(key).and_then(|node| node.item.to_text());
            let (Some(path), Some("protobuf")) = (text("schema_file"), text("format").as_deref()) else { continue };
            let name = attachment_name("schema", &entry.key, Path::new(&path)) + IMPORTS_SUFFIX;
            match pack_imports(&folder.join(path)) {
                Ok(packed) => attachments.extend(packed.map(|contents| (name, Attachment::Generated(contents)))),
                Err(error) => {
                    problems.at(&entry.node.span_of(["schema_file"]), error.message).code(codes::NOT_FOR_CLUSTER);
                }
            }
        }
        attachments
    }

    /// Adds the file and its columns to the settings of a local run, for the dashboard. They hold no literal secret.
    pub(crate) fn describe_local(&self, mut topology: TopologyBuilder) -> TopologyBuilder {
        let mut writer = Writer::new(self, Path::new(""), Path::new(""));
        let file = writer.file();
        let tables = writer.tables.into_iter().map(|(param, _, path)| (param, path.to_string_lossy().into_owned()));

        topology.set(&PIPELINE, PipelineFile { file, tables: tables.collect() });
        topology.set(&OUTLINE, self.columns_setting());
        topology
    }

    /// Returns the value of [`OUTLINE`]. It leaves out components that would make a description too large.
    fn columns_setting(&self) -> serde_json::Value {
        let component = |it: ComponentOutline| {
            let column = |Column { name, data_type, .. }: &Column| {
                let note = match (&it.event_time, &it.update_key) {
                    (Some(time), _) if time == name => "event time",
                    (_, Some(key)) if key.contains(name) => "update key",
                    _ => "",
                };
                serde_json::json!({ "name": name, "type": data_type.to_string(), "note": note })
            };
            let columns: Vec<_> = it.columns.iter().map(column).collect();
            serde_json::json!({ "name": it.name, "type": it.type_name, "columns": columns })
        };
        let mut bytes = 0;
        let components = self.outline().components.into_iter().map(component).take_while(|component| {
            bytes += component.to_string().len();
            bytes <= MAX_OUTLINE_BYTES
        });
        components.collect()
    }

    fn check_placement(&self, component: &Component, workers: &[Worker], problems: &mut Problems) {
        let place = |key| self.root.span_of([component.section(), &component.id, key]);
        if component.reads_stdin() {
            let problem = problems.at(&place("type"), "a topology on a cluster has no standard input");
            problem.code(codes::NOT_FOR_CLUSTER).help("read a file or a broker, or use `squall run`");
        }
        let tag = component.common.tag.as_ref();
        let allowed = workers.iter().filter(|worker| tag.is_none_or(|tag| worker.tags.contains(tag)));
        let hosts = allowed.map(|worker| &worker.host).collect::<BTreeSet<_>>().len();
        let mut local: Vec<Span> = Vec::new();
        local.extend(component.local_path().filter(|(_, shared)| !shared).map(|_| place("path")));
        if let Kind::Query { tables, .. } = &component.kind {
            let is_local = |it: &&Table| it.connector.local_path().is_some() && !it.keys.shared && !is_attached(it);
            let tables = self.tables.iter().filter(|table| tables.contains(&table.id)).filter(is_local);
            local.extend(tables.map(|table| self.root.span_of(["table", &table.id, "path"])));
        }
        for span in local.iter().filter(|_| hosts > 1) {
            let message = format!("`{}` uses a local path, but could run on any of {hosts} machines", component.id);
            problems.at(span, message).code(codes::NOT_FOR_CLUSTER).help(format!(
                "set shared = true if all workers see the same files there, or give `{}` a `tag` that only one \
                 machine's workers have",
                component.id
            ))
            .in_script(
                "give the table 'squall.shared' = 'true' if all workers see the same files there, or a 'squall.tag' that only \
                 one machine's workers have",
            );
        }
    }
}

/// Returns the number of cores of all machines, but at least one executor per worker.
fn default_parallelism(workers: &[Worker]) -> u32 {
    let mut hosts = BTreeMap::<&str, u32>::new();
    for worker in workers {
        let cores = hosts.entry(&worker.host).or_default();
        *cores = worker.cores.max(*cores);
    }
    let cores = hosts.values().fold(0_u32, |sum, cores| sum.saturating_add(*cores));
    cores.max(u32::try_from(workers.len()).unwrap_or(u32::MAX)).clamp(1, MAX_DEFAULT_PARALLELISM)
}
