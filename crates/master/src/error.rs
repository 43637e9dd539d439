//! Errors that stop a master or prevent it from starting.

use std::net::SocketAddr;
use std::sync::Arc;

pub(crate) use squall_daemon::chain;
use squall_raft::StopReason;
use squall_types::cluster::ClusterId;
use squall_types::{Code, codes};
use tokio::task::JoinError;

/// Why a master doesn't start, or doesn't go on.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// It can't listen.
    #[error("cannot listen on {address}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: Arc<std::io::Error>,
    },
    /// Its log stopped.
    #[error("the Raft log has stopped")]
    Log(#[source] Arc<StopReason>),
    /// A part of it ended that never should.
    #[error("{part} stopped unexpectedly{}", if *.panicked { ": it panicked" } else { "" })]
    Part {
        /// Which.
        part: &'static str,
        /// Whether by a panic, which is a defect.
        panicked: bool,
    },
    /// Its packages can't be reached.
    #[error("cannot open this master's package store")]
    Packages(#[source] Arc<crate::stores::blobs::BlobError>),
    /// Its disk is none of its cluster.
    #[error("the data directory belongs to cluster {ours}, but the listed masters belong to cluster {theirs}")]
    Stray {
        /// The cluster on the disk.
        ours: ClusterId,
        /// The cluster of the others.
        theirs: ClusterId,
    },
    /// Its certificate is no use.
    #[error("cannot use this master's certificate")]
    Certificate(#[source] Arc<crate::certs::MaterialError>),
    /// Monitoring can't be served.
    #[error("cannot serve the monitoring endpoints")]
    Monitoring(#[source] Arc<crate::http::NotServed>),
    /// What it serves calls with failed.
    #[error("the gRPC server failed")]
    Serve(#[source] Arc<tonic::transport::Error>),
}

impl NodeError {
    /// What an operator looks up.
    pub fn code(&self) -> Code {
        match self {
            Self::Listen { .. } => codes::CANT_LISTEN,
            Self::Log(reason) => reason.code(),
            Self::Packages(error) => error.code(),
            Self::Stray { .. } => codes::STORE_OF_ANOTHER_CLUSTER,
            Self::Certificate(error) => error.code(),
            Self::Monitoring(error) => error.code(),
            Self::Part { .. } | Self::Serve(_) => codes::PART_ENDED,
        }
    }

    /// What to do about it.
    pub fn next_step(&self) -> String {
        match self {
            Self::Listen { .. } => {
                "stop the process that uses the address, or change `listen` and the `masters` lists that name it"
                    .to_owned()
            }
            Self::Log(reason) => reason.next_step(),
            Self::Packages(error) => error.next_step().to_owned(),
            Self::Stray { .. } => "set `data_dir` to this master's own directory, or list the masters of its cluster; \
                 to join the listed cluster, empty the directory and run `squall masters replace \
                 NAME`"
                .to_owned(),
            Self::Certificate(error) => error.next_step().to_owned(),
            Self::Monitoring(error) => error.next_step().to_owned(),
            Self::Part { .. } | Self::Serve(_) => "restart the master, and report this error with its log".to_owned(),
        }
    }

    pub(crate) fn part(part: &'static str, ended: Result<(), JoinError>) -> Self {
        Self::Part { part, panicked: ended.is_err_and(|error| error.is_panic()) }
    }
}
