//! The progress bar of `squall run` and `squall sql`, and the warnings that are printed above it.

use std::io::{self, IsTerminal as _, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use squall::metrics::Snapshot;
use squall_pipeline::Outline;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

use super::log_fields::LogFields;
use crate::client::Output;
use crate::output::Grouped;

/// The interval at which a display is updated.
pub const REFRESH: Duration = Duration::from_millis(200);

/// The display of the current run. The process has one log subscriber, but can have many runs.
static DISPLAY: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// A progress bar on stderr. It is hidden unless stderr is a terminal.
pub struct Progress {
    bar: ProgressBar,
    bounded: bool,
}

/// Writes warnings above the current display.
struct Warnings;

impl Progress {
    /// Creates the bar of a pipeline.
    pub fn start(outline: &Outline, output: Output) -> Self {
        // Hide the bar if rows are printed, because they would be mixed with it.
        let prints = outline.writes_stdout && !is_file(&io::stdout());
        let shares_terminal = prints || (outline.reads_stdin && io::stdin().is_terminal());
        Self::new(!shares_terminal, outline.bounded, output)
    }

    /// Creates a bar, which is hidden unless `is_wanted`.
    pub fn new(is_wanted: bool, bounded: bool, output: Output) -> Self {
        let is_visible = is_wanted && io::stderr().is_terminal() && output != Output::Json;
        let bar = if is_visible { ProgressBar::no_length() } else { ProgressBar::hidden() };
        bar.set_style(style("{elapsed} {msg}"));
        Self { bounded, ..Self::around(bar, output) }
    }

    /// Prints the runtime's warnings and the components' messages above `bar`.
    pub fn around(bar: ProgressBar, output: Output) -> Self {
        *DISPLAY.lock() = Some(bar.clone());
        // Leave fatal errors out of the log, because the summary prints them with their codes.
        print_logs(output, |event| match *event.level() {
            Level::ERROR => !event.target().ends_with("::reporter"),
            Level::WARN => true,
            _ => is_from_component(event),
        });
        Self { bar, bounded: false }
    }

    pub fn is_visible(&self) -> bool {
        !self.bar.is_hidden()
    }

    pub fn update(&self, now: &squall::Progress<'_>) {
        let count = |name| Grouped(counter(now.snapshot, name));
        let stopping = if now.draining { "; stopping" } else { "" };
        let (read, written, rejected) = (count("records"), count("written"), count("rejected"));
        self.bar.set_message(format!("{read} read, {written} written, {rejected} rejected{stopping}"));
        let gauge = |name| now.snapshot.components.iter().filter_map(|it| it.user.gauges.get(name)).sum::<i64>();
        let (done, total) = (gauge("progress_done").unsigned_abs(), gauge("progress_total").unsigned_abs());
        if self.bounded && total > 0 {
            if self.bar.length().is_none() {
                self.bar.set_style(style("[{bar:30}] {percent:>3}%, {eta} left: {msg}"));
            }
            self.bar.set_length(total);
            self.bar.set_position(done);
        }
    }

    pub fn finish(&self) {
        self.bar.finish_and_clear();
        DISPLAY.lock().take();
    }
}

/// Prints the log messages that `is_shown` selects to stderr. Debug messages are never printed.
pub fn print_logs(output: Output, is_shown: fn(&Metadata<'_>) -> bool) {
    let writer = (|| Warnings).with_filter(is_shown);
    let logs = tracing_subscriber::fmt().with_writer(writer).with_max_level(LevelFilter::INFO);
    let logs = logs.with_ansi(false).with_target(false).log_internal_errors(false);
    // The subscriber is global, so installing it fails harmlessly in every run after the first.
    let _ = match output {
        Output::Json => tracing::subscriber::set_global_default(logs.json().finish()),
        Output::Table | Output::Wide => {
            tracing::subscriber::set_global_default(logs.without_time().fmt_fields(LogFields).finish())
        }
    };
}

/// Returns `true` for a message of a component's [`squall::Logger`], such as a line that a Python function prints.
pub fn is_from_component(event: &Metadata<'_>) -> bool {
    event.target().ends_with("::api::context")
}

/// Returns the sum of a counter over all components.
pub fn counter(snapshot: &Snapshot, name: &str) -> u64 {
    snapshot.components.iter().filter_map(|it| it.user.counters.get(name)).sum()
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ")
}

/// Returns `true` if the output goes to a file. A pipe does not count, because its reader may print to the terminal.
fn is_file(stream: &impl std::os::fd::AsFd) -> bool {
    rustix::fs::fstat(stream).is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file())
}

impl Write for Warnings {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let display = DISPLAY.lock().clone();
        display
            .unwrap_or_else(ProgressBar::hidden)
            .suspend(|| crate::output::write_stderr(&String::from_utf8_lossy(bytes)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
