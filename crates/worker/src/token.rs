//! The token of a worker whose masters have no TLS and run as another user.

use std::path::PathBuf;

use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

/// The file in the setting `token_file`, if there is one.
#[derive(Clone, Default)]
pub(crate) struct TokenFile(pub Option<PathBuf>);

impl TokenFile {
    /// Builds the authorization header. The file is read each time, because the token may have been rotated.
    pub(crate) fn bearer(&self) -> Result<Option<AsciiMetadataValue>, String> {
        let Some(file) = &self.0 else { return Ok(None) };

        let token =
            std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let header = format!("Bearer {}", token.trim()).parse();
        header.map(Some).map_err(|_| format!("invalid token in {}", file.display()))
    }

    /// Returns a request for a service that only workers call. Masters that trust this user ignore the token, so the
    /// request is also sent without it.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        match self.bearer() {
            Ok(Some(token)) => _ = request.metadata_mut().insert("squall-worker-token", token),
            Ok(None) => {}
            Err(cause) => tracing::warn!("calling the masters without a token: {cause}"),
        }
        request
    }
}
