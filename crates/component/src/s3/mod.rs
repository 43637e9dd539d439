//! Keeps checkpoints in an S3 bucket. The client needs the cargo feature `s3`.

#[cfg(feature = "s3")]
mod client;
mod settings;
#[cfg(feature = "s3")]
mod signed;
#[cfg(feature = "s3")]
mod store;
#[cfg(feature = "s3")]
mod transport;

use std::sync::Arc;

use squall_types::topology::{CheckpointStore, Topology};

use crate::checkpoint::storage::External;
use crate::store::{Bytes, Cell, Store, StoreError, StoreFuture, Swap};

#[cfg(feature = "s3")]
pub use client::S3Client;
pub use settings::S3Store;
#[cfg(feature = "s3")]
pub use signed::SignedUrls;

/// Returns the topology's S3 store, if it has one. Nothing is contacted until the store is used.
pub(crate) fn external(topology: &Topology) -> Option<External> {
    let place = &topology.checkpoints.as_ref()?.store;
    let CheckpointStore::S3(settings) = place else { return None };
    let settings = serde_json::from_value::<S3Store>(settings.clone());
    Some(External {
        store: settings.as_ref().map_or_else(|error| unusable(format!("invalid S3 settings: {error}")), S3Store::open),
        url: place.url()?.to_owned(),
        // Local runs of one topology continue from each other, even without a state directory.
        owner: crate::environment::slot_folder().is_none().then(|| format!("local:{}", topology.name)),
        take_over: settings.is_ok_and(|settings| settings.take_over),
    })
}

impl S3Store {
    /// Returns a client of the store. Invalid settings are reported when it is used.
    #[doc(hidden)]
    pub fn open(&self) -> Arc<dyn Store> {
        match self.validate() {
            #[cfg(feature = "s3")]
            Ok(()) => Arc::new(store::Bucket::new(self.clone())),
            #[cfg(not(feature = "s3"))]
            Ok(()) => unusable(
                "this program has no S3 client; build it with the cargo feature `s3`, which \
                 `cargo install --locked --path crates/cli` includes in `squall`"
                    .to_owned(),
            ),
            Err(error) => unusable(format!("invalid S3 settings: {error}")),
        }
    }
}

fn unusable(reason: String) -> Arc<dyn Store> {
    Arc::new(Unusable(StoreError::permanent(reason)))
}

/// A store that cannot be opened. Every use of checkpoints begins with a cell, and gets the reason.
struct Unusable(StoreError);

impl Store for Unusable {
    fn get<'a>(&'a self, _: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(std::future::ready(Err(self.0.clone())))
    }

    fn swap<'a>(&'a self, _: &'a str, _: Option<u64>, _: Bytes) -> StoreFuture<'a, Swap> {
        Box::pin(std::future::ready(Err(self.0.clone())))
    }
}
