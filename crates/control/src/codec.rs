//! Encodes commands and states for the log, snapshots and the network.
//!
//! ```text
//! magic 4 │ format 1 │ level 8 LE │ xxh3 of the body 8 LE │ body: postcard
//! ```
//!
//! The feature level precedes the body, so an older build can reject newer data without decoding it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use squall_types::cluster::FeatureLevel;
use squall_types::{Code, Retry, codes};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Envelope, Limit, Refusal, State, Supported};

const COMMAND: [u8; 4] = *b"SQCM";
const STATE: [u8; 4] = *b"SQST";
const FORMAT: u8 = 1;
const HEADER: usize = 21;

/// The maximum size of an encoded command, in bytes.
pub const MAX_COMMAND_BYTES: usize = 16 << 20;
/// The maximum size of an encoded state, in bytes.
pub const MAX_STATE_BYTES: usize = 1 << 30;

/// An error decoding a command or state. A master stops if this happens in its log or a snapshot, because skipping the
/// data would make its state diverge.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The data does not start with the expected magic number.
    #[error("the data is not an encoded {what}")]
    Foreign {
        /// `command` or `state`.
        what: &'static str,
    },
    /// The data is too short or too long.
    #[error("invalid {what} length: {bytes} bytes, expected {HEADER} to {most}")]
    Length {
        /// `command` or `state`.
        what: &'static str,
        /// The actual length.
        bytes: usize,
        /// The maximum length.
        most: usize,
    },
    /// The data uses a newer format.
    #[error("the {what} is written in format {format}; this build reads up to {FORMAT}")]
    NewerFormat {
        /// `command` or `state`.
        what: &'static str,
        /// The data's format version.
        format: u8,
    },
    /// The data requires a newer feature level.
    #[error("the {what} requires feature level {level}; this build supports up to {supported}")]
    NewerLevel {
        /// `command` or `state`.
        what: &'static str,
        /// The required feature level.
        level: FeatureLevel,
        /// The highest level that this build supports.
        supported: FeatureLevel,
    },
    /// The checksum does not match.
    #[error("the {what} is corrupt: its checksum is {found:016x}, expected {expected:016x}")]
    Damaged {
        /// `command` or `state`.
        what: &'static str,
        /// The checksum computed from the data.
        found: u64,
        /// The checksum stored in the header.
        expected: u64,
    },
    /// The checksum matches, but the body cannot be decoded.
    #[error("the {what} has a valid checksum but cannot be decoded")]
    Malformed {
        /// `command` or `state`.
        what: &'static str,
        /// The decoder's error, unless the decoded parts do not fit together.
        #[source]
        source: Option<PostcardError>,
    },
}

type PostcardError = postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

impl DecodeError {
    /// Returns the error code.
    pub const fn code(&self) -> Code {
        match self {
            Self::NewerFormat { .. } | Self::NewerLevel { .. } => codes::WRITTEN_BY_NEWER,
            Self::Foreign { .. } | Self::Length { .. } | Self::Damaged { .. } | Self::Malformed { .. } => {
                codes::UNREADABLE_RECORD
            }
        }
    }

    /// Returns advice on how to resolve the error.
    pub const fn next_step(&self) -> &'static str {
        match self {
            Self::NewerFormat { .. } | Self::NewerLevel { .. } => {
                "upgrade this master to the same release as the others"
            }
            Self::Foreign { .. } | Self::Length { .. } | Self::Damaged { .. } | Self::Malformed { .. } => {
                "replace this master, as `squall status` advises; its disk may be faulty"
            }
        }
    }

    /// Returns [`Retry::No`], because decoding the same bytes fails again.
    pub const fn retry(&self) -> Retry {
        Retry::No
    }
}

/// The name, magic number and size limit of one kind of encoded value.
struct Kind {
    what: &'static str,
    magic: [u8; 4],
    max_bytes: usize,
}

const COMMANDS: Kind = Kind { what: "command", magic: COMMAND, max_bytes: MAX_COMMAND_BYTES };
const STATES: Kind = Kind { what: "state", magic: STATE, max_bytes: MAX_STATE_BYTES };

impl Kind {
    /// Encodes the header, `value` and any trailing sections.
    fn encode<T: Serialize, L: Serialize>(
        &self,
        level: FeatureLevel,
        value: &T,
        trailing_sections: Option<&L>,
    ) -> Vec<u8> {
        let mut bytes = self.magic.to_vec();
        bytes.push(FORMAT);
        bytes.extend(level.get().to_le_bytes());
        bytes.extend([0; 8]);
        const PLAIN: &str = "commands and states are plain data of known lengths";
        postcard::to_extend(value, &mut bytes).expect(PLAIN);
        if let Some(trailing_sections) = trailing_sections {
            postcard::to_extend(trailing_sections, &mut bytes).expect(PLAIN);
        }

        let sum = xxh3_64(&bytes[HEADER..]);
        bytes[HEADER - 8..HEADER].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8], supported: Supported) -> Result<T, DecodeError> {
        match self.decode_prefix(self.validate(bytes, supported)?)? {
            (value, []) => Ok(value),
            (_, _) => Err(self.malformed(None)),
        }
    }

    /// Validates the header and checksum, and returns the body.
    fn validate<'b>(&self, bytes: &'b [u8], supported: Supported) -> Result<&'b [u8], DecodeError> {
        let what = self.what;
        if !bytes.starts_with(&self.magic) {
            return Err(DecodeError::Foreign { what });
        }
        if !(HEADER..=self.max_bytes).contains(&bytes.len()) {
            return Err(DecodeError::Length { what, bytes: bytes.len(), most: self.max_bytes });
        }
        let number = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&bytes[at..at + 8]);
            u64::from_le_bytes(word)
        };
        if bytes[4] != FORMAT {
            return Err(DecodeError::NewerFormat { what, format: bytes[4] });
        }
        let (level, expected, found) = (FeatureLevel::new(number(5)), number(13), xxh3_64(&bytes[HEADER..]));
        if found != expected {
            return Err(DecodeError::Damaged { what, found, expected });
        }
        self.check_level(level, supported)?;
        Ok(&bytes[HEADER..])
    }

    fn check_level(&self, level: FeatureLevel, supported: Supported) -> Result<(), DecodeError> {
        if level > supported.get() {
            return Err(DecodeError::NewerLevel { what: self.what, level, supported: supported.get() });
        }
        Ok(())
    }

    fn malformed(&self, source: Option<PostcardError>) -> DecodeError {
        DecodeError::Malformed { what: self.what, source }
    }

    /// Decodes a value from the start of `body`, and returns it with the remaining bytes.
    fn decode_prefix<'b, T: DeserializeOwned>(&self, body: &'b [u8]) -> Result<(T, &'b [u8]), DecodeError> {
        postcard::take_from_bytes(body).map_err(|source| self.malformed(Some(source)))
    }

    /// Decodes a trailing section that earlier feature levels do not write.
    fn optional<'b, T: DeserializeOwned>(&self, body: &'b [u8]) -> Result<(Option<T>, &'b [u8]), DecodeError> {
        if body.is_empty() {
            Ok((None, body))
        } else {
            self.decode_prefix(body).map(|(value, rest)| (Some(value), rest))
        }
    }
}

impl Envelope {
    /// Encodes the command.
    ///
    /// # Errors
    /// Fails if the result exceeds [`MAX_COMMAND_BYTES`], because no master could decode it.
    pub fn encode(&self) -> Result<Vec<u8>, Refusal> {
        let bytes = COMMANDS.encode(self.command.level(), self, None::<&()>);
        if bytes.len() <= MAX_COMMAND_BYTES {
            Ok(bytes)
        } else {
            Err(Refusal::LimitExceeded { what: Limit::Command, most: MAX_COMMAND_BYTES as u64 })
        }
    }

    /// Decodes a command. Never panics, and allocates in proportion to the input size.
    ///
    /// # Errors
    /// Fails if the bytes are invalid, or require a newer format or a higher level than `supported`.
    pub fn decode(bytes: &[u8], supported: Supported) -> Result<Self, DecodeError> {
        COMMANDS.decode(bytes, supported)
    }
}

impl State {
    /// Encodes the whole state. All masters produce the same bytes at the same revision.
    pub fn encode(&self) -> Vec<u8> {
        STATES.encode(self.level(), self, self.trailing_sections().as_ref())
    }

    /// Decodes a state. Never panics.
    ///
    /// # Errors
    /// Fails if the bytes are invalid, or require a newer format or a higher level than `supported`.
    pub fn decode(bytes: &[u8], supported: Supported) -> Result<Self, DecodeError> {
        let (mut state, rest): (Self, _) = STATES.decode_prefix(STATES.validate(bytes, supported)?)?;
        // The checksum does not cover the level in the header, so check the level in the body too.
        STATES.check_level(state.level(), supported)?;
        if rest.is_empty() {
            return Ok(state);
        }
        let (changes, rest) = STATES.decode_prefix(rest)?;
        let (upgrades, rest) = STATES.optional(rest)?;
        let (slot_history, rest) = STATES.optional(rest)?;
        let (cells, rest) = STATES.optional(rest)?;
        let (scalings, rest) = STATES.optional(rest)?;
        let (registry, rest) = STATES.optional(rest)?;
        let (rollouts, rest) = STATES.optional(rest)?;
        let (last, rest) = if state.level() >= Supported::RESULT_TOKENS {
            STATES.optional(rest)?
        } else {
            let (bucket, rest) = STATES.optional(rest)?;
            (bucket.map(|bucket| (Some(bucket), crate::token::Scopes::new())), rest)
        };
        let needs = match (&upgrades, &cells) {
            _ if registry.is_some() => Supported::REGISTRY,
            _ if scalings.is_some() => Supported::AUTOSCALING,
            (_, Some(_)) => Supported::CELLS,
            (Some(_), None) => Supported::UPGRADES,
            (None, None) => Supported::MOVES,
        };
        if rest.is_empty()
            && state.level() >= needs
            && last.is_none_or(|(bucket, scopes)| state.add_last_section(bucket, scopes))
            && state.add_trailing_sections(changes, upgrades, slot_history, cells, scalings, registry)
            && rollouts.is_none_or(|rollouts| state.add_rollouts(rollouts))
        {
            Ok(state)
        } else {
            Err(STATES.malformed(None))
        }
    }

    /// Returns a hash of the whole state, for comparing replicas.
    pub fn digest(&self) -> u64 {
        xxh3_64(&self.encode())
    }
}
