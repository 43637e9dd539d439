//! Records who requested a membership change. Raft writes these log entries itself, so they have no command envelope to
//! carry that metadata.

use serde::{Deserialize, Serialize};
use squall_types::cluster::{RequestId, UnixMillis, UserName};

use crate::Line;

/// The user, origin and request ID of a membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The ID that deduplicates retries.
    pub request: RequestId,
    /// The leader's wall-clock time when it received the request.
    pub at: UnixMillis,
    /// The requesting user, or `None` if the request was not authenticated.
    pub actor: Option<UserName>,
    /// The origin of the request.
    pub origin: Option<Line>,
}

/// The current encoding version.
const FORMAT: u8 = 1;
/// The maximum encoded size that `decode` accepts, in bytes.
const MAX_BYTES: usize = 1_024;

impl Author {
    /// Encodes the author.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        postcard::to_extend(self, &mut bytes).expect("an author is plain data, which postcard can always write");
        bytes
    }

    /// Decodes an author, or returns `None` if the bytes are invalid. Never panics.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (format, body) = bytes.split_first().filter(|_| bytes.len() <= MAX_BYTES)?;
        (*format == FORMAT).then(|| postcard::from_bytes(body).ok()).flatten()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn author() -> Author {
        let at = UnixMillis::new(1_790_000_000_000);
        let (actor, origin) = (Some("ann".parse().unwrap()), Some(Line::lossy("10.0.0.9")));
        Author { request: RequestId::new(at, 7), at, actor, origin }
    }

    #[test]
    fn an_author_round_trips_and_invalid_bytes_decode_to_none() {
        assert_eq!(Author::decode(&author().encode()), Some(author()));
        let mut newer = author().encode();
        newer[0] = FORMAT + 1;
        assert_eq!((Author::decode(&newer), Author::decode(&[])), (None, None));
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            let _ = Author::decode(&bytes);
        }
    }
}
