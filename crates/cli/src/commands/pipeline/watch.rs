//! `squall run --watch`: runs a pipeline again whenever its file or one of its Python files is saved.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use squall::Stopper;
use tokio::sync::oneshot;

use super::run::Servers;
use super::run::{Loaded, RunArgs, run_once};
use crate::client::Output;
use crate::error::{CliError, PipelineError, report};
use crate::output::write_stderr;
use crate::shutdown::Stop;

/// The interval at which the file is read. Polling also sees an editor replace the file, and works on every file system.
const POLL: Duration = Duration::from_millis(150);

/// The contents of Python files by path, or `None` for one that cannot be read.
type Scripts = BTreeMap<PathBuf, Option<Vec<u8>>>;

fn read_scripts(paths: impl Iterator<Item = PathBuf>) -> Scripts {
    paths.map(|path| (path.clone(), std::fs::read(path).ok())).collect()
}

/// Reads a pipeline's files until one changes.
struct Watcher<'a> {
    args: &'a RunArgs,
    output: Output,
    /// The contents that were last checked.
    seen: Vec<u8>,
    /// The Python files of the last valid version.
    scripts: Scripts,
}

impl Watcher<'_> {
    fn note(&self, text: &str) {
        if self.output != Output::Json {
            write_stderr(&format!("{}: {text}\n", self.args.file.file.display()));
        }
    }

    /// Checks the contents that were last seen, and reports their errors.
    fn load(&mut self) -> Option<Loaded> {
        let loaded = Loaded::parse(self.args, &self.seen).and_then(|loaded| {
            let reads_stdin = loaded.pipeline.outline().reads_stdin;
            if reads_stdin { Err(PipelineError::WatchedStdin.into()) } else { Ok(loaded) }
        });
        let loaded = loaded.map_err(|error| report(&error, Some(self.output))).ok()?;
        // Other files are not watched, because a script that writes to one would restart itself for ever.
        let paths = loaded.pipeline.script_files().into_iter();
        self.scripts = read_scripts(paths.filter(|path| path.extension().is_some_and(|it| it == "py")));
        Some(loaded)
    }

    /// Waits until a file has changed and the pipeline is valid.
    async fn next(&mut self) -> Loaded {
        let mut previous = None;
        loop {
            tokio::time::sleep(POLL).await;
            // While it is being saved, the file can be missing or incomplete, so two reads must agree.
            let current = (self.args.file.read().ok(), read_scripts(self.scripts.keys().cloned()));
            let is_settled = previous.replace(current.clone()).as_ref() == Some(&current);
            let (Some(contents), scripts) = current else { continue };
            if is_settled && (contents != self.seen || scripts != self.scripts) {
                (self.seen, self.scripts) = (contents, scripts);
                match self.load() {
                    Some(loaded) => return loaded,
                    None => self.note("waiting for a valid version"),
                }
            }
        }
    }

    /// Runs one version, and waits for the next. Returns `None` after Ctrl-C.
    async fn supervise(
        &mut self,
        started: oneshot::Receiver<Stopper>,
        ended: oneshot::Receiver<()>,
        stop: &mut Stop,
    ) -> Option<Loaded> {
        let (output, file) = (self.output, self.args.file.file.display().to_string());
        let announce = async {
            let _ = ended.await;
            if output != Output::Json {
                write_stderr(&format!("{file}: waiting for a change; press Ctrl-C to stop\n"));
            }
            std::future::pending().await
        };
        let next = tokio::select! {
            biased;
            () = stop.requested() => None,
            loaded = self.next() => Some(loaded),
            never = announce => never,
        };
        if next.is_some() {
            self.note("changed; running it again");
        }
        // The run does not handle signals itself, so one that arrives while it starts is not lost.
        started.await.iter().for_each(Stopper::stop);
        next
    }
}

/// Runs the file, and again after each change, until Ctrl-C. The errors of a version are printed and do not end the command.
pub(super) fn watch(args: &RunArgs, servers: &Servers, output: Output) -> Result<ExitCode, CliError> {
    let mut watcher = Watcher { args, output, seen: args.file.read()?, scripts: Scripts::new() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "start the async runtime", source })?;
    let mut stop = runtime.block_on(async { Stop::new(false) })?;
    let mut version = watcher.load();
    loop {
        let ((start, started), (end, ended)) = (oneshot::channel(), oneshot::channel());
        version = std::thread::scope(|scope| {
            scope.spawn(move || {
                // If the file is invalid, `start` is dropped unused, which tells the watcher that nothing is running.
                let ran = version.map(move |loaded| run_once(args, loaded, servers, output, Some(start)));
                if let Some(Err(error)) = ran {
                    _ = report(&error, Some(output));
                }
                drop::<oneshot::Sender<()>>(end);
            });
            runtime.block_on(watcher.supervise(started, ended, &mut stop))
        });
        if version.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
    }
}
