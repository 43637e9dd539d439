//! Runs a task beside a daemon.

use std::thread::JoinHandle;

use tokio::sync::oneshot;

use crate::client::on_runtime;

/// A task on its own thread. Dropping this cancels the task, and waits for the thread.
pub struct Background(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Background {
    /// Starts a task.
    pub fn spawn(task: impl AsyncFnOnce() + Send + 'static) -> Self {
        let (cancel, cancelled) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let ended = on_runtime(async {
                tokio::select! {
                    () = Box::pin(task()) => Ok(()),
                    _ = cancelled => Ok(()),
                }
            });
            ended.unwrap_or_else(|error| tracing::error!("{error}"));
        });
        Self(Some((cancel, thread)))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some((cancel, thread)) = self.0.take() {
            drop(cancel);
            // A panic has already been printed.
            let _ = thread.join();
        }
    }
}
