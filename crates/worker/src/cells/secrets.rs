//! Fetches the stored secrets that a new slot process gets. They are never written to the worker's disk.

use squall_proto::internal::SecretValuesRequest;
use squall_proto::internal::secret_delivery_client::SecretDeliveryClient;
use squall_types::cluster::SecretPolicy;

use super::{AccessError, CELL_TIMEOUT, Cells, Scope};

/// The last secrets that the masters gave for a topology.
pub(super) struct Fetched {
    /// The hash of the topology's description, which changes when a new value restarts it.
    shape: u64,
    variables: Vec<(String, String)>,
}

impl Cells {
    /// Returns the environment variables that carry a topology's secrets. While the masters are down, a process that
    /// replaces a crashed one gets the same values.
    pub(crate) async fn secrets(&self, scope: Scope, shape: u64) -> Result<Vec<(String, String)>, String> {
        let request = SecretValuesRequest { worker: self.worker.to_string(), topology: scope.topology.to_string() };
        let call = |channel, request| async move { SecretDeliveryClient::new(channel).values(request).await };
        let answer = self.ask_masters(request, CELL_TIMEOUT, call).await;

        let mut fetched = self.secrets.lock();
        match (answer, fetched.get(&scope)) {
            (Ok(secrets), _) => {
                let variable = |(name, value): (String, _)| (SecretPolicy::stored_variable(&name), value);
                let variables: Vec<_> = secrets.values.into_iter().map(variable).collect();

                fetched.insert(scope, Fetched { shape, variables: variables.clone() });
                Ok(variables)
            }
            (Err(AccessError::Unavailable(_)), Some(last)) if last.shape == shape => Ok(last.variables.clone()),
            (Err(error), _) => Err(format!("cannot get the topology's secrets: {error}")),
        }
    }
}
