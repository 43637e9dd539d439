//! Gives the daemons the binary's S3 client.

use std::sync::Arc;

use squall_daemon::s3::S3;

/// Returns the client for the cluster's bucket.
#[cfg(feature = "s3")]
pub fn client() -> Arc<dyn S3> {
    Arc::new(real::Client(Arc::default()))
}

/// Returns a client that refuses every request, because this build has none.
#[cfg(not(feature = "s3"))]
pub fn client() -> Arc<dyn S3> {
    Arc::new(squall_daemon::s3::NoS3)
}

#[cfg(feature = "s3")]
mod real {
    use std::ops::Range;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
    use object_store::path::Path;
    use object_store::signer::Signer as _;
    use object_store::{Error, ObjectStoreExt as _};
    use squall::{S3Client, S3Store, Secret};
    use squall_component::SignedUrls;
    use squall_daemon::s3::{Bucket, BucketAccess, Page, Reply, S3, S3Error, Verb};

    /// A URL is used at once. This time allows for the clock of the service being ahead of the leader's.
    const URL_LIFETIME: Duration = Duration::from_secs(10 * 60);

    fn convert(error: impl ToString) -> S3Error {
        S3Error(error.to_string())
    }

    pub(super) struct Client(pub Arc<SignedUrls>);

    impl S3 for Client {
        fn open(&self, access: &BucketAccess) -> Result<Arc<dyn Bucket>, S3Error> {
            let mut settings = S3Store::new(&access.url);
            if let Some(endpoint) = &access.endpoint {
                settings = settings.endpoint(endpoint);
            }
            if let Some(region) = &access.region {
                settings = settings.region(region);
            }
            settings = match &access.key {
                Some((id, secret)) => settings.access_key(Secret::literal(id), Secret::literal(secret)),
                None => settings.instance_credentials(true),
            };

            let client = Arc::new(S3Client::new(&settings, None).map_err(convert)?);
            let prefix = access.url.splitn(4, '/').nth(3).map_or_default(|prefix| format!("{prefix}/"));
            Ok(Arc::new(Prefix { client, prefix }))
        }

        fn put(&self, url: String, data: Bytes) -> Reply<()> {
            let urls = self.0.clone();
            Box::pin(async move { urls.put(&url, data).await.map_err(convert) })
        }

        fn get(&self, url: String, range: Option<Range<u64>>) -> Reply<Option<Bytes>> {
            let urls = self.0.clone();
            Box::pin(async move { urls.get(&url, range).await.map_err(convert) })
        }
    }

    /// The objects below one prefix of a bucket.
    #[derive(Clone)]
    struct Prefix {
        client: Arc<S3Client>,
        /// Empty, or ends with a slash.
        prefix: String,
    }

    impl Prefix {
        fn path(&self, key: &str) -> Result<Path, S3Error> {
            Path::parse(format!("{}{key}", self.prefix)).map_err(convert)
        }

        fn failed(&self, error: &Error) -> S3Error {
            S3Error(self.client.cause_of(error))
        }
    }

    impl Bucket for Prefix {
        fn sign(&self, verb: Verb, key: String) -> Reply<String> {
            let this = self.clone();
            let method = match verb {
                Verb::Get => http::Method::GET,
                Verb::Put => http::Method::PUT,
            };

            Box::pin(async move {
                let signed = this.client.bucket.signed_url(method, &this.path(&key)?, URL_LIFETIME).await;
                signed.map(String::from).map_err(|error| this.failed(&error))
            })
        }

        fn list(&self, prefix: String, page: Option<String>) -> Reply<Page> {
            let this = self.clone();
            Box::pin(async move {
                let prefix = format!("{}{prefix}", this.prefix);
                let options = PaginatedListOptions { page_token: page, ..PaginatedListOptions::default() };
                let listed = this.client.bucket.list_paginated(Some(&prefix), options).await;
                let listed = listed.map_err(|error| this.failed(&error))?;

                let mut objects = Vec::new();
                for object in listed.result.objects {
                    if let Some(key) = object.location.as_ref().strip_prefix(&this.prefix) {
                        objects.push((key.to_owned(), object.size));
                    }
                }
                Ok(Page { objects, next: listed.page_token })
            })
        }

        fn delete(&self, key: String) -> Reply<()> {
            let this = self.clone();
            Box::pin(async move {
                match this.client.bucket.delete(&this.path(&key)?).await {
                    Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(this.failed(&error)),
                }
            })
        }
    }
}
