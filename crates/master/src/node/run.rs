//! Runs a master from configuration to shutdown, for `squall master`.

use std::sync::Arc;

use super::{Node, Secured};
use crate::certs::DaemonCertificate;
use crate::config::MasterConfig;
use crate::env::Env;
use crate::error::NodeError;

impl Secured {
    /// Loads the configured certificates, or returns a plain-text configuration if there are none.
    ///
    /// # Errors
    /// Fails if the files cannot be read, do not match, or are not valid at this time.
    pub fn of(config: &MasterConfig, env: &Env) -> Result<Self, NodeError> {
        let Some(files) = config.tls_files() else { return Ok(Self::plain()) };
        let (advertised, warn_before) = (config.advertised(config.listen), config.tls.warn_before());
        let loaded = DaemonCertificate::load(&files, "master", Some(advertised.host()), warn_before, env.clock.now());
        let it = loaded.map_err(|error| NodeError::Certificate(Arc::new(error)))?;
        Ok(Self { server: it.server(), client: it.client(), probes: it.probes(), certificate: Some(it) })
    }
}

/// Runs a master until `stop` completes or the master fails. Calls `started` once it is listening.
///
/// # Errors
/// Fails if the master cannot start, or stops with an error.
pub async fn run(
    config: MasterConfig,
    stop: impl Future<Output = ()>,
    started: impl FnOnce(&Node),
) -> Result<(), NodeError> {
    let env = Env::machine();
    let secured = Secured::of(&config, &env)?;
    let node = Node::start(config, secured, env).await?;
    started(&node);
    let stopped = tokio::select! {
        () = stop => true,
        () = node.over() => false,
    };
    if stopped { node.shutdown().await } else { node.ended().await }
}
