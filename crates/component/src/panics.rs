//! Captures the message, location and backtrace of a panic in user code.

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::RefCell;
use std::fmt;
use std::sync::{Arc, Once};

thread_local! {
    static LAST: RefCell<Option<Panic>> = const { RefCell::new(None) };
    static GUARDED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// A panic, as an error.
#[derive(Debug, Clone)]
pub struct Panic {
    message: String,
    place: Option<String>,
    /// Formatted on demand, because resolving its symbols takes tens of milliseconds.
    backtrace: Option<Arc<Backtrace>>,
}

impl fmt::Display for Panic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "panicked: {}", self.message)?;
        if let Some(place) = &self.place {
            write!(f, " (at {place})")?;
        }
        Ok(())
    }
}

impl std::error::Error for Panic {}

impl Panic {
    /// Returns the backtrace, if `RUST_BACKTRACE` enabled it.
    pub fn backtrace(&self) -> Option<String> {
        self.backtrace.as_ref().map(ToString::to_string)
    }
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}

/// Installs a hook that records panics on guarded threads instead of printing them. Other panics go to the previous
/// hook.
pub fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if !GUARDED.get() {
                return before(info);
            }
            let backtrace = Backtrace::capture();
            let captured = (backtrace.status() == BacktraceStatus::Captured).then(|| Arc::new(backtrace));
            let place = info.location().map(ToString::to_string);
            let panic = Panic { message: message(info.payload()), place, backtrace: captured };
            LAST.set(Some(panic));
        }));
    });
}

/// Marks this thread as one whose panics are caught and reported by the runtime, until the guard is dropped.
pub fn guard() -> Guard {
    Guard { before: GUARDED.replace(true) }
}

/// Marks a thread as guarded until it is dropped.
pub struct Guard {
    before: bool,
}

impl Drop for Guard {
    fn drop(&mut self) {
        GUARDED.set(self.before);
    }
}

/// Returns the panic that was just caught on this thread, or that was forwarded from another.
pub fn take(payload: &(dyn Any + Send)) -> Panic {
    let kept = LAST.take();
    let carried = || payload.downcast_ref::<Panic>().cloned();
    kept.or_else(carried).unwrap_or_else(|| Panic { message: message(payload), place: None, backtrace: None })
}
