//! The log of a slot that every role may read.
//!
//! A slot's stdout and stderr mix Squall's messages with the output of user code, libraries and child processes, and any
//! of these can quote a row. A line gets into this log only through [`write()`].

use std::fs::File;
use std::io::Write as _;

use squall_proto::slot::PUBLIC_LOG;
use squall_types::{ComponentId, Message, TaskId};
use tracing::Level;

use crate::clock::Clock;
use crate::environment::slot_folder;

/// Appends a line, if this process is a slot.
///
/// `text` must contain nothing from a row, a decoder or a server's answer. Pass a message that may through
/// [`Message::redacted`].
#[cold]
pub fn write(level: Level, text: &str) {
    let Some(folder) = slot_folder() else { return };
    let line = format!("{} {level:>5} squall: {}\n", Clock::system().now(), text.replace(char::is_control, " "));

    // The file is opened for each line, so a rotation only has to rename it. On a full disk, the line is lost.
    if let Ok(mut file) = File::options().create(true).append(true).open(folder.join(PUBLIC_LOG)) {
        let _ = file.write_all(line.as_bytes());
    }
}

/// Logs that a call of a component has returned an error or panicked.
pub fn call_failed(component: &ComponentId, task: TaskId, is_panic: bool) {
    let outcome = if is_panic { "panicked" } else { "returned an error" };
    let summary = format!("component {component} (task {}) {outcome}", task.get());
    write(if is_panic { Level::ERROR } else { Level::WARN }, &Message::with_hidden_details(&summary));
}
