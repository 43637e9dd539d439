//! `squall apply`: makes the cluster match pipeline files.

mod files;
mod preview;
mod prune;
mod report;
mod resume;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use squall_pipeline::OtherResults;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::pipeline_change::Action;
use squall_types::duration;
use tokio::time::Instant;

use self::files::File;
use self::report::Report;
use super::pipeline::{DialectArg, Folder, pair, refusal};
use super::views;
use crate::client::wait::{self, WaitArgs};
use crate::client::{Output, Session, contracts, pipelines};
use crate::commands::checkpoints::{EditArgs, EmptyStartArgs};
use crate::error::{CliError, report};
use crate::output::write;

/// Arguments of `squall apply`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("continues").arg("paths"))]
pub struct ApplyArgs {
    /// Pipeline files, or folders that hold them
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Override a parameter in each file that declares it
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    #[command(flatten)]
    dialect: DialectArg,
    /// Print the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Label the pipelines, so that --prune finds them later
    #[arg(long, value_name = "LABEL", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Remove the group's pipelines that are not in the folders; needs --yes or --dry-run
    #[arg(long, requires = "group")]
    prune: bool,
    /// Confirm --prune
    #[arg(long, requires = "prune")]
    yes: bool,
    /// Also move the pipelines to the masters' release
    #[arg(long)]
    upgrade: bool,
    /// Keep the new versions without a trial, even if they do not work
    #[arg(long)]
    ignore_failures: bool,
    #[command(flatten)]
    edit: EditArgs,
    /// Start each new pipeline from the last checkpoint of the killed one with its name, or with the name KILLED
    #[arg(long, value_name = "KILLED", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    #[arg(conflicts_with = "start_empty")]
    resume: Option<String>,
    /// Start a new pipeline with the state and source positions in this savepoint
    #[arg(long, value_name = "SAVEPOINT", conflicts_with_all = ["resume", "start_empty"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    empty_start: EmptyStartArgs,
    /// Folder on the workers against which relative data paths are resolved [default: the current folder]
    #[arg(long, value_name = "DIR")]
    base_folder: Option<String>,
    /// Time to wait for the pipelines to run, and for an earlier update to end
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "5m")]
    wait_timeout: Duration,
}

/// Prints the errors of single pipelines, so that one does not hide the others.
struct Failures {
    output: Output,
    first: Option<ExitCode>,
}

impl Failures {
    /// Reports an error that concerns only `subject`. Returns any other, such as a lost connection.
    fn check<T>(&mut self, subject: &str, result: Result<T, CliError>) -> Result<Option<T>, CliError> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(CliError::Refused(mut failure))
                if !matches!(failure.grpc, tonic::Code::Unauthenticated | tonic::Code::PermissionDenied) =>
            {
                failure.cause = format!("{subject}: {}", failure.cause);
                CliError::Refused(failure)
            }
            Err(error @ (CliError::InvalidFile(_) | CliError::File { .. } | CliError::NotYet { .. })) => error,
            Err(error) => return Err(error),
        };

        let code = report(&error, Some(self.output));
        self.first.get_or_insert(code);
        Ok(None)
    }

    /// Returns the exit code if anything has failed, and prints the `outcome` in that case.
    fn end(&self, outcome: &str) -> Option<ExitCode> {
        if self.first.is_some() && self.output != Output::Json {
            eprintln!("{outcome}");
        }
        self.first
    }
}

impl ApplyArgs {
    /// Returns the valid files, each after those whose results it reads, and the paths of the skipped `.sql` files.
    async fn load(
        &self,
        session: &mut Session,
        failures: &mut Failures,
    ) -> Result<(Vec<File>, Vec<PathBuf>), CliError> {
        if self.prune && !(self.yes || self.dry_run) {
            return Err(refusal("--prune removes pipelines and their state".to_owned(), "add --dry-run or --yes"));
        }
        if let Some(path) = self.paths.iter().find(|path| self.prune && !path.is_dir()) {
            let cause = format!("--prune takes only folders, and {} is not one", path.display());
            return Err(refusal(cause, "name the folders that hold all pipelines of the group"));
        }

        let folder =
            std::env::current_dir().map_err(|source| CliError::System { what: "find the current folder", source })?;
        let template = v1::PipelineRequest {
            base_folder: self.base_folder.clone().or_else(|| folder.to_str().map(str::to_owned)).unwrap_or_default(),
            group: self.group.clone().unwrap_or_default(),
            upgrade: self.upgrade,
            ignore_failures: self.ignore_failures,
            reset: self.edit.reset.clone(),
            rebuild: self.edit.rebuild(),
            delete_stale: self.edit.delete_stale,
            from_now_on: self.edit.from_now_on,
            start_empty: self.empty_start.start_empty,
            ..Default::default()
        };

        let mut folder = Folder::read(&self.paths, &self.params, &self.dialect)?;
        let known = if folder.needs_cluster() { contracts::results(session).await? } else { OtherResults::default() };
        let skipped = folder.settle(&known)?;

        if !self.edit.reset.is_empty() && folder.count() > 1 {
            let cause = format!("--reset applies to one pipeline, but {} files were found", folder.count());
            return Err(refusal(cause, "name only that pipeline's file"));
        }

        let mut files = Vec::new();
        for (path, loaded) in folder.load(known, &self.params)? {
            let file = loaded.and_then(|loaded| File::new(&path, loaded, &template));
            files.extend(failures.check(&path.to_string_lossy(), file)?);
        }
        Ok((files, skipped))
    }
}

/// Checks all files, applies those that differ, and waits until every pipeline runs.
pub async fn run(args: &ApplyArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let output = session.settings.output;
    let mut failures = Failures { output, first: None };
    let (mut files, skipped) = args.load(session, &mut failures).await?;
    if let Some(code) = failures.end("nothing was changed") {
        return Ok(code);
    }

    if let Some(from) = &args.resume {
        Box::pin(resume::attach(session, &mut files, from)).await?;
    }
    if let Some(savepoint) = &args.from {
        resume::attach_file(session, &mut files, savepoint).await?;
    }

    let pruned = match args.group.as_ref().filter(|_| args.prune) {
        Some(group) => prune::find(session, group, &files, &skipped).await?,
        None => Vec::new(),
    };
    let changes = preview::all(session, &mut files, &pruned, args.wait_timeout, &mut failures).await?;
    if let Some(code) = failures.end("nothing was changed") {
        return Ok(code);
    }

    prune::check_targets(session, &pruned, &changes).await?;
    views::warn(&shared_files(&files, &changes));

    let has_reset = !args.edit.reset.is_empty();
    let mut report = Report { changes, pruned, failed: Vec::new(), is_dry_run: args.dry_run, has_reset };
    if output != Output::Json {
        write(&report.diffs(output == Output::Wide))?;
    }
    if args.dry_run {
        report.changes.iter().for_each(|change| warn(change, change, output));
        return session.show(&report);
    }

    apply_all(session, &files, &mut report, args.wait_timeout, &mut failures).await?;
    if failures.first.is_none() {
        warn_of_issues(session, &report.changes).await?;
    }

    // A failed deployment may be the replacement of a pruned pipeline, so it removes nothing.
    let wanted = std::mem::take(&mut report.pruned);
    if failures.first.is_none() {
        for name in wanted {
            report.pruned.extend(failures.check(&name, prune::kill(session, &name).await)?.map(|()| name));
        }
        for name in &report.pruned {
            failures.check(name, wait::gone(session, &WaitArgs::of(args.wait_timeout), name).await)?;
        }
    }

    _ = session.show(&report)?;
    Ok(failures.end("not all changes have succeeded; see the errors above").unwrap_or(ExitCode::SUCCESS))
}

/// Applies the planned changes in the order of `files`, and waits until the pipelines work.
async fn apply_all(
    session: &mut Session,
    files: &[File],
    report: &mut Report,
    patience: Duration,
    failures: &mut Failures,
) -> Result<(), CliError> {
    let topologies = session.topologies().await?;
    let mut finished = Vec::new();

    for (file, planned) in files.iter().zip(std::mem::take(&mut report.changes)) {
        // An unchanged pipeline is applied only if it is red, in case a restore has lost its files.
        let is_red = topologies.iter().any(|it| it.name == file.name && it.health() == v1::Health::Red);
        if planned.action() == Action::None && !is_red {
            warn(&planned, &planned, failures.output);
            report.changes.push(planned);
            continue;
        }

        for input in report.changes.iter().filter(|it| it.action() != Action::None && file.reads(&it.name)) {
            if !finished.contains(&input.name) {
                finished.push(input.name.clone());
                let working = wait::working(session, &WaitArgs::of(patience), &input.name, input.version).await;
                report.failed.extend(failures.check(&input.name, working)?.is_none().then(|| input.name.clone()));
            }
        }

        let change = async {
            if let Some(input) = report.failed.iter().find(|name| file.reads(name)) {
                let what = format!("{} is not applied, because it reads results of {input}", file.name);
                return Err(CliError::NotYet { what, next: format!("run the command again once {input} works") });
            }
            for read in file.reads.iter().filter(|read| files.iter().any(|it| it.name == read.pipeline)) {
                contracts::served(session, read, patience).await?;
            }
            pipelines::apply(session, &file.request, &planned, patience).await
        };

        let change = change.await;
        match failures.check(&file.path.to_string_lossy(), change)? {
            Some(change) => {
                warn(&change, &planned, failures.output);
                report.changes.push(change);
            }
            None => report.failed.push(planned.name),
        }
    }

    // The time of a replay does not count towards the timeout.
    for change in &report.changes {
        if !finished.contains(&change.name) {
            let replayed = wait::replayed(session, &WaitArgs::of(patience), &change.name, change.version).await;
            if failures.check(&change.name, replayed)?.is_none() {
                finished.push(change.name.clone());
                report.failed.push(change.name.clone());
            }
        }
    }

    let began = Instant::now();
    for change in report.changes.iter().filter(|change| !finished.contains(&change.name)) {
        let left = Duration::from_secs(patience.saturating_sub(began.elapsed()).as_secs_f64().ceil() as u64);
        let working = wait::working(session, &WaitArgs::of(left), &change.name, change.version).await;
        if failures.check(&change.name, working)?.is_none() {
            report.failed.push(change.name.clone());
        }
    }
    Ok(())
}

/// Prints the warnings of a change, except those that the diff of its `preview` has shown.
fn warn(change: &v1::PipelineChange, preview: &v1::PipelineChange, output: Output) {
    let shown = preview.plan.as_ref().filter(|_| output != Output::Json && preview.action() == Action::Update);
    let is_new = |warning: &&String| shown.is_none_or(|plan| !plan.costs.contains(warning));
    views::warn(&Vec::from_iter(change.warnings.iter().filter(is_new).cloned()));
}

/// Prints the health issues that did not fail the command, such as a server that a source keeps retrying.
async fn warn_of_issues(session: &mut Session, changes: &[v1::PipelineChange]) -> Result<(), CliError> {
    let call = |link| async move { ClusterClient::new(link).status(v1::StatusRequest {}).await };
    let mut concerns = session.client.call_or_stale(call).await?.concerns;

    concerns.retain(|it| changes.iter().any(|change| it.subject.strip_prefix("topology ") == Some(&change.name)));
    views::warn(&Vec::from_iter(concerns.iter().map(|it| format!("{}: {}: {}", it.subject, it.code, it.cause))));
    Ok(())
}

/// Returns a warning for each path that two pipelines write, unless both are unchanged.
fn shared_files(files: &[File], changes: &[v1::PipelineChange]) -> Vec<String> {
    let mut writers = BTreeMap::new();
    let mut warnings = Vec::new();
    for (file, change) in files.iter().zip(changes) {
        for path in file.pipeline.output_paths(Path::new(&file.request.base_folder)) {
            if let Some(other) = writers.insert(path.clone(), change)
                && (other.action() != Action::None || change.action() != Action::None)
            {
                let path = path.display();
                warnings
                    .push(format!("{} and {} both write {path}; give each its own `path`", other.name, change.name));
            }
        }
    }
    warnings
}
