//! Runs the process that compiles a pipeline, in a folder that holds only the submitted files.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use squall_types::Code;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Mutex, OnceCell, Semaphore, SemaphorePermit};

use super::protocol::{ARGUMENT, MEMORY_LIMIT, Request, Response, TIME_LIMIT};
use crate::api::fault::{Answer, Fault};

const COMPILER_FAILED: Code = Code::new(5040);
/// The most pipelines that are compiled at once.
const CONCURRENCY: usize = 2;

/// A master's means to compile pipelines.
pub(crate) struct Compiler {
    root: PathBuf,
    /// Set once the folders of an earlier process have been removed from `root`.
    cleaned: OnceCell<()>,
    permits: Semaphore,
    /// Held while a pipeline is stored, because a blob allows only one upload at a time.
    pub storing: Mutex<()>,
}

/// A private folder for one pipeline, which is deleted on drop.
pub(crate) struct Workspace<'a> {
    folder: TempDir,
    _permit: SemaphorePermit<'a>,
}

/// Returns the path of the running binary.
pub(crate) fn own_binary() -> Answer<PathBuf> {
    squall_daemon::own_binary::path().map_err(failed)
}

impl Compiler {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self {
            root: data_dir.join("compile"),
            cleaned: OnceCell::new(),
            permits: Semaphore::new(CONCURRENCY),
            storing: Mutex::new(()),
        }
    }

    /// Waits for a turn to compile, and creates an empty folder.
    pub(crate) async fn workspace(&self) -> Answer<Workspace<'_>> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        self.cleaned.get_or_init(async || _ = tokio::fs::remove_dir_all(&self.root).await).await;

        tokio::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.root).await.map_err(failed)?;
        let workspace = Workspace { folder: TempDir::new_in(&self.root).map_err(failed)?, _permit: permit };
        tokio::fs::create_dir(workspace.files()).await.map_err(failed)?;
        Ok(workspace)
    }
}

impl Workspace<'_> {
    /// Returns the folder of the submitted files.
    pub(crate) fn files(&self) -> PathBuf {
        self.folder.path().join("files")
    }

    /// Returns the path for the binary of another release.
    pub(crate) fn program(&self) -> PathBuf {
        self.folder.path().join("squall")
    }

    /// Compiles a pipeline with the `squall` binary at `program`.
    pub(crate) async fn compile(&self, program: &Path, request: &Request) -> Answer<Response> {
        let mut command = tokio::process::Command::new(program);
        command.arg(ARGUMENT).env_clear().current_dir(self.files()).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().map_err(failed)?;

        let input = serde_json::to_vec(request).expect("a request is plain data");
        let running = async {
            if let Some(mut stdin) = child.stdin.take() {
                // If the process exits early, its status gives the better error.
                let _ = stdin.write_all(&input).await;
            }
            child.wait_with_output().await
        };

        let cause = match tokio::time::timeout(TIME_LIMIT, running).await {
            Ok(Ok(output)) if output.status.success() => {
                return serde_json::from_slice(&output.stdout).map_err(|error| failed(error.into()));
            }
            Ok(Ok(output)) => {
                format!(
                    "the compiler ended with {}; its memory is limited to {} GiB",
                    output.status,
                    MEMORY_LIMIT >> 30
                )
            }
            Ok(Err(error)) => return Err(failed(error)),
            Err(_) => format!("compiling the pipeline took more than {} s", TIME_LIMIT.as_secs()),
        };
        let next_step = "run `squall check FILE`; `squall submit` compiles it on your own machine instead";
        Err(Fault::new(tonic::Code::FailedPrecondition, COMPILER_FAILED, cause, next_step))
    }
}

/// Returns the error for a fault of the leader's machine.
pub(crate) fn failed(error: io::Error) -> Fault {
    let cause = format!("the leader cannot compile the pipeline: {error}");
    let next_step = "check the leader's free disk space, and that it may start processes";
    Fault::new(tonic::Code::Internal, COMPILER_FAILED, cause, next_step)
}
