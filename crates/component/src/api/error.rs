//! The error and result types of component methods.

use std::any::Any;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;

use squall_state::StoredError;
use squall_types::Code;

use super::ContextError;
use crate::output::{EmitError, RouteError};
use crate::panics::{self, Panic};

/// The error type of component methods. `?` converts any error or string into it.
///
/// It is one pointer wide, so the result of `execute` fits in a register.
pub struct Failure(Box<Inner>);

struct Inner {
    source: Box<dyn std::error::Error + Send + Sync>,
    backtrace: Backtrace,
}

impl Failure {
    /// Returns the wrapped error.
    pub fn source(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
        &*self.0.source
    }

    /// Formats the error and its causes, outermost first, joined by `: `.
    pub fn chain(&self) -> String {
        let mut text = self.0.source.to_string();
        let mut cause = self.0.source.source();
        while let Some(error) = cause {
            text.push_str(": ");
            text.push_str(&error.to_string());
            cause = error.source();
        }
        text
    }

    /// Returns the error code if the error comes from Squall.
    pub fn code(&self) -> Option<Code> {
        let error = self.source();
        let emit = || error.downcast_ref().map(EmitError::code);
        let route = || error.downcast_ref().map(RouteError::code);
        let context = || error.downcast_ref().map(ContextError::code);
        let stored = || error.downcast_ref().map(StoredError::code);
        emit().or_else(route).or_else(context).or_else(stored)
    }

    /// Returns the backtrace of the panic or of the conversion to `Failure`, if `RUST_BACKTRACE` is enabled.
    pub fn backtrace(&self) -> Option<String> {
        if let Some(panic) = self.0.source.downcast_ref::<Panic>() {
            return panic.backtrace();
        }
        let backtrace = &self.0.backtrace;
        (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string())
    }
}

impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for Failure {
    #[cold]
    fn from(error: E) -> Self {
        Self(Box::new(Inner { source: error.into(), backtrace: Backtrace::capture() }))
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.chain())
    }
}

/// The result type of component methods.
pub type Result<T = (), E = Failure> = std::result::Result<T, E>;

/// The methods of [`Failure`] that only the runtime calls.
pub trait FailureExt {
    /// Formats the error for operators: [`chain`](Failure::chain), prefixed with the code if there is one.
    fn describe(&self) -> String;
}

impl FailureExt for Failure {
    fn describe(&self) -> String {
        self.code().map_or_else(|| self.chain(), |code| format!("{code}: {}", self.chain()))
    }
}

/// Like [`panics::take`], but returns the error type of user code.
pub fn take_failure(payload: &(dyn Any + Send)) -> Failure {
    Failure::from(panics::take(payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_names_every_cause_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("row 7 is no number")]
        struct Outer(#[source] std::num::ParseIntError);

        let inner = "x".parse::<i32>().expect_err("x is no number");
        assert_eq!(Failure::from(Outer(inner)).chain(), "row 7 is no number: invalid digit found in string");
    }

    #[test]
    fn an_emit_error_is_formatted_with_its_code() {
        let error = EmitError::NoSuchReceiver { stream: "orders".to_owned(), task: 7 };
        assert_eq!(Failure::from(error).describe(), "SQ2105: task 7 does not subscribe to stream \"orders\"");
        assert_eq!(Failure::from("no such city").describe(), "no such city");
    }

    #[test]
    fn a_plain_message_is_a_failure() {
        assert_eq!(Failure::from("no such city").chain(), "no such city");
    }
}
