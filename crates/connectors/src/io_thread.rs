//! A thread with its own tokio runtime, on which a source does its network I/O.

use std::io;
use std::thread::{self, JoinHandle};

use tokio::sync::oneshot;

/// Resolves when the [`IoThread`] is dropped.
pub(crate) type Stop = oneshot::Receiver<()>;

/// Dropping this value asks the thread to stop, and waits for it.
pub(crate) struct IoThread {
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl IoThread {
    /// Runs the future that `work` returns. It must end soon after its argument resolves.
    pub fn spawn<F: Future<Output = ()>>(
        name: &str,
        work: impl FnOnce(Stop) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (started, start) = crossbeam_channel::bounded(1);
        // The runtime is created on its thread, because the calling task must not drop one.
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    drop(started);
                    runtime.block_on(work(stopped));
                    // A DNS lookup cannot be interrupted.
                    runtime.shutdown_background();
                }
                Err(error) => drop(started.send(error)),
            }
        })?;
        start.recv().map_or(Ok(Self { running: Some((stop, thread)) }), Err)
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // The panic hook has already reported a panic.
            let _ = thread.join();
        }
    }
}
