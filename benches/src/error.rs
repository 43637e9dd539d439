//! Errors that invalidate a benchmark run.

use std::path::PathBuf;

use squall::DeliveryStats;

/// The reason why a run has no valid results.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The topology is invalid.
    #[error("the topology can't be built")]
    Invalid(#[from] squall::Invalid),
    /// The topology failed to start.
    #[error("the topology doesn't start")]
    Start(#[from] squall::StartError),
    /// A pipeline or the client that it is compared with failed.
    #[error("{0}")]
    Connector(String),
    /// A runtime or thread could not be created.
    #[error("the system refuses a thread")]
    Thread(#[source] std::io::Error),
    /// A file of `/proc` can't be read.
    #[error("can't read {}", .0.display())]
    Proc(PathBuf, #[source] std::io::Error),
    /// A file of `/proc` lacks the expected value.
    #[error("{0} isn't in {1}")]
    NoFigure(&'static str, &'static str),
    /// The topology did not finish in time.
    #[error("not at its end after {seconds} s: {books:?}")]
    Stuck {
        /// The time limit.
        seconds: u64,
        /// The delivery statistics when the limit was reached.
        books: DeliveryStats,
    },
    /// Some roots failed or are still pending, or the acks do not match the emits.
    #[error("the books are wrong: {0:?}")]
    DeliveryStats(DeliveryStats),
    /// The number of items received differs from the number sent.
    #[error("{sent} {what} sent, {taken} counted")]
    Counts {
        /// The name of the items.
        what: &'static str,
        /// The number that the spouts sent.
        sent: u64,
        /// The number that the last bolts received.
        taken: u64,
    },
    /// The topology does not run in the way that the benchmark requires.
    #[error("{0}")]
    Shape(&'static str),
    /// A call to a master failed.
    #[error("a call of a master failed")]
    Call(#[from] Box<tonic::Status>),
    /// A CLI command failed.
    #[error("the cluster refuses: {0}")]
    Verb(String),
    /// A system resource that the benchmark needs is unavailable.
    #[error("the system refuses {0}")]
    System(&'static str, #[source] std::io::Error),
    /// A helper program could not be run.
    #[error("can't run {}", .0.display())]
    Run(PathBuf, #[source] std::io::Error),
    /// A helper program's output is not valid results.
    #[error("{} printed no figures", .0.display())]
    Output(PathBuf, #[source] serde_json::Error),
}

impl Error {
    /// Returns the error and its causes, joined by `: `.
    pub fn chain(&self) -> String {
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        text
    }
}
