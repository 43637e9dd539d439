//! Errors that stop a master or prevent it from starting.

use std::net::SocketAddr;
use std::sync::Arc;

pub(crate) use squall_daemon::chain;
use squall_daemon::releases::{OldPrograms, TOO_OLD};
use squall_raft::StopReason;
use squall_types::cluster::ClusterId;
use squall_types::{Code, codes};
use tokio::task::JoinError;

/// The reason why a master fails to start, or stops.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// The master cannot listen on its address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// The master cannot listen on the address for results.
    #[error("cannot listen on results.listen = \"{address}\"")]
    ResultsPort {
        /// The address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// The Raft log has stopped.
    #[error("the Raft log has stopped")]
    Log(#[source] Arc<StopReason>),
    /// A task that should run forever has ended.
    #[error("{part} stopped unexpectedly{}", if *.panicked { ": it panicked" } else { "" })]
    Part {
        /// The task.
        part: &'static str,
        /// Whether the task panicked, which is a bug.
        panicked: bool,
    },
    /// The package store cannot be opened.
    #[error("cannot open this master's package store")]
    Packages(#[source] Arc<crate::stores::blobs::BlobError>),
    /// The disk belongs to another cluster than the listed masters.
    #[error("the data directory belongs to cluster {ours}, but the listed masters belong to cluster {theirs}")]
    Stray {
        /// The cluster on the disk.
        ours: ClusterId,
        /// The other masters' cluster.
        theirs: ClusterId,
    },
    /// Deployed topologies have programs that this release cannot run.
    #[error(transparent)]
    OldPrograms(OldPrograms),
    /// Masters from before the previous release are running.
    #[error("these masters are older than 0.5.0, or are held at an older feature level: {}", .0.join(", "))]
    OldMasters(Vec<String>),
    /// The certificate cannot be used.
    #[error("cannot use this master's certificate")]
    Certificate(#[source] Arc<crate::certs::MaterialError>),
    /// The HTTP server failed.
    #[error("cannot serve the monitoring endpoints")]
    Monitoring(#[source] Arc<crate::http::NotServed>),
    /// The gRPC server failed.
    #[error("the gRPC server failed")]
    Serve(#[source] Arc<tonic::transport::Error>),
}

impl NodeError {
    /// Returns the error's code.
    pub fn code(&self) -> Code {
        match self {
            Self::Listen { .. } | Self::ResultsPort { .. } => codes::CANT_LISTEN,
            Self::Log(reason) => reason.code(),
            Self::Packages(error) => error.code(),
            Self::Stray { .. } => codes::STORE_OF_ANOTHER_CLUSTER,
            Self::OldPrograms(_) | Self::OldMasters(_) => TOO_OLD,
            Self::Certificate(error) => error.code(),
            Self::Monitoring(error) => error.code(),
            Self::Part { .. } | Self::Serve(_) => codes::PART_ENDED,
        }
    }

    /// Returns the advice for an operator.
    pub fn next_step(&self) -> String {
        match self {
            Self::Listen { .. } => {
                "stop the process that uses the address, or change `listen` and the `masters` lists that name it"
                    .to_owned()
            }
            Self::ResultsPort { .. } => "set results.listen to a free port, or to \"\" to disable it".to_owned(),
            Self::Log(reason) => reason.next_step(),
            Self::Packages(error) => error.next_step().to_owned(),
            Self::Stray { .. } => "set `data_dir` to this master's own directory, or list the masters of its cluster; \
                 to join the listed cluster, empty the directory and run `squall masters replace NAME`, or \
                 replace a node that has joined with `squall nodes remove NAME` and `squall nodes add --master`"
                .to_owned(),
            Self::OldPrograms(_) => OldPrograms::NEXT_STEP.to_owned(),
            Self::OldMasters(_) => {
                "upgrade the cluster to 0.5.0 first and remove `hold_level`, or stop all its nodes and upgrade them together"
                    .to_owned()
            }
            Self::Certificate(error) => error.next_step().to_owned(),
            Self::Monitoring(error) => error.next_step().to_owned(),
            Self::Part { .. } | Self::Serve(_) => "restart the master, and report this error with its log".to_owned(),
        }
    }

    pub(crate) fn part(part: &'static str, ended: Result<(), JoinError>) -> Self {
        Self::Part { part, panicked: ended.is_err_and(|error| error.is_panic()) }
    }
}
