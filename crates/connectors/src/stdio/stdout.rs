//! The standard output sink.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Batching, BoltDeclarer, Column, CommitId, OnError, Rejects, Rows, Sink, SinkError, TopologyBuilder};
use squall_formats::{EncodeOptions, Encoder};

use crate::connector::{OptionError, SinkConnector};
use crate::facts::{SinkFacts, Writes};
use crate::file::option_error;

static PIPE_CLOSED: AtomicBool = AtomicBool::new(false);

/// Returns `true` if a sink stopped because the reader of standard output has gone, as after `| head`.
///
/// The sink reports this as a fatal error, which ends a local run. A command should then exit without a message.
pub fn pipe_closed() -> bool {
    PIPE_CLOSED.load(Ordering::Acquire)
}

/// Writes rows to standard output.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StdoutOptions {
    /// The format of the output.
    #[serde(flatten)]
    pub encode: EncodeOptions,
}

impl SinkConnector for StdoutOptions {
    const TYPE: &'static str = "stdout";

    fn facts(&self) -> SinkFacts {
        SinkFacts { is_stdio: true, ..SinkFacts::new(Writes::Appends) }
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        Encoder::new(&self.encode, input).err().map(option_error).into_iter().collect()
    }

    /// Each process has its own output.
    fn is_fenced(&self) -> bool {
        true
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let encoder = Encoder::new(&self.encode, input).map_err(option_error)?;
        Ok(topology.sink(id, on_error, move || Stdout { encoder: encoder.clone(), buffer: Vec::new() }))
    }
}

struct Stdout {
    encoder: Encoder,
    buffer: Vec<u8>,
}

impl Stdout {
    /// Writes the buffer. Every error is fatal, because a repeated write would repeat part of a line.
    fn flush(&mut self) -> Result<(), SinkError> {
        let mut stdout = io::stdout().lock();
        if stdout.is_terminal() {
            self.buffer = escape_controls(&self.buffer).into_bytes();
        }
        let written = stdout.write_all(&self.buffer).and_then(|()| stdout.flush());
        self.buffer.clear();
        written.map_err(|error| {
            PIPE_CLOSED.fetch_or(error.kind() == ErrorKind::BrokenPipe, Ordering::Release);
            SinkError::fatal(io::Error::other(format!("cannot write to standard output: {error}")))
        })
    }
}

/// Replaces the characters that a terminal would interpret with JSON escapes.
fn escape_controls(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for c in String::from_utf8_lossy(bytes).chars() {
        if (c.is_control() && !matches!(c, '\n' | '\t')) || squall_types::is_bidi_control(c) {
            text.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            text.push(c);
        }
    }
    text
}

impl Sink for Stdout {
    type Staged = ();

    fn batching(&self) -> Batching {
        Batching::new(8_192, 1 << 20, Duration::from_millis(20))
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        self.buffer = self.encoder.header().map_or_default(|line| [line, vec![b'\n']].concat());
        self.flush()
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        for row in rows.iter() {
            if let Err(reason) = self.encoder.line(row, &mut self.buffer) {
                rejects.push(row, reason);
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<(), SinkError> {
        Ok(())
    }

    async fn commit(&mut self, _: Option<CommitId>, (): &(), _: &mut Rejects) -> Result<(), SinkError> {
        self.flush()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn terminal_controls_are_escaped() {
        assert_eq!(super::escape_controls("a\x1b[2J\u{9b}é\t\r\n".as_bytes()), "a\\u001b[2J\\u009bé\t\\u000d\n");
        assert_eq!(super::escape_controls("a\u{202e}b".as_bytes()), "a\\u202eb");
    }
}
