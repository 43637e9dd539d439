//! Assembles a server.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use squall_daemon::certs;
use squall_state::{Pool, PoolOptions};
use tokio::net::TcpListener;

use crate::feed::Feed;
use crate::grpc::{Callers, ResultService};
use crate::limits::Limits;
use crate::loader::Loaders;
use crate::pins::Pins;
use crate::shared::Shared;
use crate::sources::SourceCache;

/// The settings of a [`Server`].
pub struct Settings {
    /// Its limits.
    pub limits: Limits,
    /// The folder for its temporary files. The operating system deletes them when the process ends.
    pub folder: PathBuf,
    /// The binary that calls [`run_query`](crate::run_query) if it gets [`QUERY_ARGUMENT`](crate::QUERY_ARGUMENT).
    pub program: PathBuf,
}

/// Serves the results of a [`Feed`].
pub struct Server {
    shared: Arc<Shared>,
    loaders: Arc<Loaders>,
}

impl Server {
    /// Creates a server, which has no results until it [runs](Self::run).
    pub fn new(feed: Arc<dyn Feed>, Settings { limits, folder, program }: Settings) -> Self {
        // Without a budget, all runs but the smallest are files, which a query's process can read too.
        let pool = Pool::new(PoolOptions { memory: 0, folder: folder.clone(), ..PoolOptions::default() });

        let sources = Arc::new(SourceCache::new(Arc::clone(&feed), Arc::clone(&pool), limits.source_room()));

        let shared = Arc::new(Shared::new(Arc::clone(&feed), Arc::clone(&sources), limits, program, folder));
        let catalog = Arc::clone(&shared.catalog);
        Self {
            shared,
            loaders: Arc::new(Loaders {
                feed,
                catalog,
                pool,
                limits,
                usage: Mutex::default(),
                pins: Pins::default(),
                sources,
            }),
        }
    }

    /// Returns the gRPC service.
    pub fn service(&self, callers: Callers) -> ResultService {
        ResultService::new(Arc::clone(&self.shared), callers)
    }

    /// Follows the feed, and serves PostgreSQL's protocol if there is a listener for it.
    pub async fn run(self, postgres: Option<(TcpListener, certs::Server)>) -> Infallible {
        let Some((listener, tls)) = postgres else { self.loaders.run().await };

        tokio::select! {
            never = self.loaders.run() => never,
            never = crate::postgres::serve(listener, tls, self.shared) => never,
        }
    }
}
