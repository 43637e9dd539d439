//! `squall check`, and the loading of files and folders that it shares with `squall test`.

use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::{Value, json};
use squall_pipeline::{OtherResults, Outline, Pipeline};

use super::folder::Folder;
use super::{DialectArg, load, lookup, pair};
use crate::client::Output;
use crate::error::{CliError, report};
use crate::output::{View, show};

/// Pipelines and their parameters.
#[derive(clap::Args)]
pub struct PathsArgs {
    /// Pipeline files, or folders that hold them
    #[arg(required = true, value_name = "PATH")]
    pub(super) paths: Vec<PathBuf>,
    /// Override a parameter in each file that declares it
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    #[command(flatten)]
    dialect: DialectArg,
}

impl PathsArgs {
    /// Returns `true` if the only path is that of a file.
    pub(super) fn is_one_file(&self) -> bool {
        matches!(self.paths.as_slice(), [path] if !path.is_dir())
    }

    /// Checks each pipeline as a new one, and passes it to `work`. Reports the invalid ones, and returns their exit code.
    pub(super) fn each(&self, output: Output, mut work: impl FnMut(&Pipeline)) -> Result<Option<ExitCode>, CliError> {
        let mut visit = |pipeline: &Pipeline| -> Result<(), CliError> {
            pipeline.require_choices()?;
            work(pipeline);
            Ok(())
        };
        if self.is_one_file() {
            return visit(&load(&self.paths[0], &self.params, &self.dialect)?).map(|()| None);
        }

        let mut folder = Folder::read(&self.paths, &self.params, &self.dialect)?;
        folder.settle(&OtherResults::default())?;

        let mut failure = None;
        for (_, loaded) in folder.load(OtherResults::default(), &self.params)? {
            let visited = loaded.and_then(|it| lookup::within(&it.found.folder, || visit(&it.found.pipeline)));
            if let Err(error) = visited {
                let code = report(&error, Some(output));
                failure.get_or_insert(code);
            }
        }
        Ok(failure)
    }
}

/// The arguments of `squall check`.
#[derive(clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    paths: PathsArgs,
    /// Print the plan of each query, and the state that it keeps
    #[arg(long)]
    explain: bool,
}

impl View for Outline {
    fn text(&self, _: bool) -> String {
        self.to_string()
    }

    fn json(&self) -> Value {
        json!(self)
    }
}

/// The outlines of several files.
struct Outlines(Vec<Outline>);

impl View for Outlines {
    fn text(&self, _: bool) -> String {
        Vec::from_iter(self.0.iter().map(Outline::to_string)).join("\n")
    }

    fn json(&self) -> Value {
        json!({ "pipelines": self.0 })
    }
}

/// Checks files, and prints their graphs.
pub fn check(args: &CheckArgs, output: Output) -> Result<ExitCode, CliError> {
    let mut outlines = Vec::new();
    let failure =
        args.paths.each(output, |it| outlines.push(if args.explain { it.explain() } else { it.outline() }))?;

    match outlines.as_slice() {
        [outline] if args.paths.is_one_file() => show(outline, output)?,
        _ => show(&Outlines(outlines), output)?,
    }
    Ok(failure.unwrap_or(ExitCode::SUCCESS))
}
