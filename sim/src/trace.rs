//! The ordered log of a run, in simulated time. The same seed gives the same bytes.

use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::rc::Rc;
use std::time::Duration;

/// A trace. Clones append to the same one.
#[derive(Clone, Debug, Default)]
pub struct Trace(Rc<RefCell<String>>);

impl Trace {
    /// Appends a line.
    pub fn note(&self, at: Duration, what: fmt::Arguments<'_>) {
        let mut text = self.0.borrow_mut();
        writeln!(text, "{:>6}.{:03} {what}", at.as_secs(), at.subsec_millis()).expect("a String takes everything");
    }

    pub fn text(&self) -> String {
        self.0.borrow().clone()
    }
}
