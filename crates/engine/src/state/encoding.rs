//! The encodings of keys and values in a snapshot.
//!
//! Postcard is compact and fast, but not self-describing. It cannot read `serde_json::Value` or types with serde's
//! `flatten`, `tag` or `untagged`, and it can misread types with `skip_serializing_if`. Those use MessagePack.

use std::io::{self, Write};

use rmp_serde::config::{DefaultConfig, StructMapConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// An error from an encoder or a decoder.
pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// An encoding. The discriminants are stored in snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Postcard = 0,
    /// MessagePack with field names.
    MessagePack = 1,
    /// MessagePack with human-readable forms, such as text for an IP address or a UUID. Serde expects these forms
    /// inside a flattened or tagged type.
    ReadableMessagePack = 2,
}

impl Encoding {
    /// All encodings, in order of preference.
    pub(super) const ALL: [Self; 3] = [Self::Postcard, Self::MessagePack, Self::ReadableMessagePack];

    pub(super) fn write(self, value: &impl Serialize, to: &mut (impl Write + Extend<u8>)) -> Result<(), Error> {
        match self {
            Self::Postcard => postcard::to_extend(value, to)?,
            Self::MessagePack => value.serialize(&mut named(to))?,
            Self::ReadableMessagePack => value.serialize(&mut named(to).with_human_readable())?,
        }
        Ok(())
    }

    /// Decodes a value that takes up all of `bytes`.
    pub(super) fn read<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, Error> {
        let value;
        match self {
            Self::Postcard => (value, bytes) = postcard::take_from_bytes(bytes)?,
            Self::MessagePack => value = T::deserialize(&mut rmp_serde::Deserializer::new(&mut bytes))?,
            Self::ReadableMessagePack => {
                value = T::deserialize(&mut rmp_serde::Deserializer::new(&mut bytes).with_human_readable())?;
            }
        }
        if bytes.is_empty() { Ok(value) } else { Err("unread bytes follow the value".into()) }
    }
}

/// Returns a serializer of MessagePack with field names.
fn named<W: Write>(to: W) -> rmp_serde::Serializer<W, StructMapConfig<DefaultConfig>> {
    rmp_serde::Serializer::new(to).with_struct_map()
}

/// Encodes a single value, such as a sink's staged output. The first byte names the encoding.
///
/// # Errors
/// Fails if no encoding can write the value and read it back.
pub fn encode_value<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, Error> {
    if super::form::is_primitive::<T>() { tagged(Encoding::Postcard, value) } else { encode_described(value) }
}

fn tagged(encoding: Encoding, value: &impl Serialize) -> Result<Vec<u8>, Error> {
    let mut bytes = Roomy(vec![encoding as u8]);
    encoding.write(value, &mut bytes)?;
    Ok(bytes.0)
}

/// A buffer that reserves spare capacity after a long write, so that appending a few more bytes does not reallocate it.
struct Roomy(Vec<u8>);

impl Extend<u8> for Roomy {
    #[inline]
    fn extend<I: IntoIterator<Item = u8>>(&mut self, bytes: I) {
        let bytes = bytes.into_iter();
        let (length, _) = bytes.size_hint();
        self.0.reserve(length + length / 64);
        self.0.extend(bytes);
    }
}

impl Write for Roomy {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend(bytes.iter().copied());
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Like [`encode_described`], but does not decode a copy as a check. Use it for types that are known to round-trip
/// through MessagePack.
///
/// `payload` is a byte string within the value. If the value writes it in one piece, it is not copied, and the result is
/// the bytes before and after it.
///
/// # Errors
/// Fails if the value cannot be written.
#[doc(hidden)]
pub fn encode_around(value: &impl Serialize, payload: &[u8]) -> Result<(Vec<u8>, Option<Vec<u8>>), Error> {
    let mut around = Around { payload, before: vec![Encoding::MessagePack as u8], after: None };
    value.serialize(&mut named(&mut around))?;
    Ok((around.before, around.after))
}

/// Collects all bytes except one slice, which it recognizes by its address.
struct Around<'a> {
    payload: &'a [u8],
    before: Vec<u8>,
    after: Option<Vec<u8>>,
}

impl Write for Around<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.after {
            Some(after) => after.extend_from_slice(bytes),
            None if std::ptr::eq(bytes, self.payload) => self.after = Some(Vec::new()),
            None => self.before.extend_from_slice(bytes),
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Like [`encode_value`], but always with field names.
///
/// # Errors
/// Fails if no encoding can write the value and read it back.
pub fn encode_described<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, Error> {
    let checked = |encoding| tagged(encoding, value).and_then(|bytes| decode_value::<T>(&bytes).map(|_| bytes));
    checked(Encoding::MessagePack).or_else(|error| checked(Encoding::ReadableMessagePack).map_err(|_| error))
}

/// Decodes the result of [`encode_value`].
///
/// # Errors
/// Fails if the bytes do not hold a `T`.
pub fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let (tag, bytes) = bytes.split_first().ok_or("the value is empty")?;
    Encoding::ALL.get(usize::from(*tag)).ok_or("the value has an unknown encoding")?.read(bytes)
}

/// Returns a checksum for comparing entries whose types need not implement `PartialEq`.
///
/// It covers field names and values but ignores their order, because equal hash maps iterate in different orders.
pub(super) fn fingerprint(entries: impl Iterator<Item = impl Serialize>) -> Result<u64, Error> {
    let mut sum = UnorderedSum(0);
    for entry in entries {
        entry.serialize(&mut named(&mut sum))?;
    }
    Ok(sum.0)
}

struct UnorderedSum(u64);

impl Write for UnorderedSum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Raising to the fifth power keeps different bytes with the same sum from colliding.
        self.0 = bytes.iter().map(|byte| (u64::from(*byte) + 1).pow(5)).fold(self.0, u64::wrapping_add);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "user state may contain maps with a random order")]
mod tests {
    use std::collections::HashMap;
    use std::fmt::Debug;
    use std::net::IpAddr;

    use serde::{Deserialize, Serialize};
    use serde_json::json;
    use squall_types::{KeyGroup, Value};

    use crate::state::{StateStore, StateValue};

    const GROUP: KeyGroup = KeyGroup::new(1);

    fn store<V: StateValue>(value: V) -> StateStore {
        let mut store = StateStore::new(4, 1);
        let table = store.register::<i64, V>("t").unwrap();
        store.group(&table, GROUP).insert(7, value);
        store
    }

    #[test]
    fn the_bytes_around_a_payload_complete_its_encoding() {
        let value = (1, "payload".to_owned(), "end".to_owned());
        let whole = super::encode_described(&value).unwrap();
        let (before, after) = super::encode_around(&value, value.1.as_bytes()).unwrap();
        assert_eq!([&before, value.1.as_bytes(), &after.unwrap()].concat(), whole);
        assert_eq!(super::encode_around(&value, b"payload").unwrap(), (whole, None));
    }

    /// Moves a value through a store that does not know its type. Returns the snapshot's format version.
    #[track_caller]
    fn round_trip<V: StateValue + Clone + PartialEq + Debug>(value: V) -> u8 {
        let bytes = store(value.clone()).snapshot(GROUP).unwrap();
        let mut target = StateStore::new(4, 2);
        target.restore(GROUP, &bytes).unwrap();
        assert_eq!(target.snapshot(GROUP).unwrap(), bytes);
        let table = target.register::<i64, V>("t").unwrap();
        assert_eq!(target.group(&table, GROUP).get(&7), Some(&value));
        bytes[4]
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Plain<T> {
        inner: T,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Flattened<T> {
        #[serde(flatten)]
        rest: T,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Empty,
        Host { address: IpAddr },
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Option::is_none")]
        first: Option<u8>,
        pairs: Vec<(u8, u8)>,
    }

    #[test]
    fn types_that_need_a_self_describing_format_survive() {
        assert_eq!(round_trip(json!({"a": [1, -2, 0.5, null, "x"], "b": {"c": u64::MAX}})), 2);
        assert_eq!(round_trip(Flattened { rest: Plain { inner: 3 } }), 2);
        assert_eq!(round_trip(Tagged::Empty), 2);
        assert_eq!(round_trip(Tagged::Host { address: [192, 0, 2, 1].into() }), 2);
        assert_eq!(round_trip(Sparse { first: None, pairs: Vec::new() }), 2);
        assert_eq!(round_trip((json!(1), Value::Bytes([1, 2].into()))), 2);
    }

    #[test]
    fn single_values_round_trip_and_foreign_bytes_are_errors() {
        fn check<V: StateValue + PartialEq + Debug>(value: V) {
            assert_eq!(super::decode_value::<V>(&super::encode_value(&value).unwrap()).unwrap(), value);
        }
        check(());
        check(vec![(1u8, "a".to_owned())]);
        check(vec![Value::Null, Value::Float(0.5), Value::Bytes([1, 2].into()), squall_types::Timestamp::MIN.into()]);
        check(Tagged::Host { address: [192, 0, 2, 1].into() });
        check(Sparse { first: None, pairs: vec![(5, 0)] });
        assert!([&[][..], &[9, 1], &[0, 1, 1]].iter().all(|bytes| super::decode_value::<u8>(bytes).is_err()));
    }

    #[test]
    fn a_value_that_postcard_misreads_without_an_error_survives() {
        assert_eq!(round_trip(Sparse { first: None, pairs: vec![(5, 0)] }), 2);
    }

    #[test]
    fn types_that_postcard_can_read_keep_format_1() {
        let inner: HashMap<u32, Option<Option<u8>>> = (0..100).map(|key| (key, Some(None))).collect();
        assert_eq!(round_trip(Plain { inner }), 1);
        assert_eq!(round_trip("text".to_owned()), 1);
    }

    #[test]
    fn a_value_that_no_encoding_can_read_back_fails_the_snapshot() {
        #[derive(Serialize, Deserialize)]
        struct NoDefault {
            #[serde(skip_serializing_if = "Vec::is_empty")]
            items: Vec<u8>,
        }
        let error = store(NoDefault { items: Vec::new() }).snapshot(GROUP).unwrap_err();
        assert_eq!(error.code().number(), 2308);
        assert!(std::error::Error::source(&error).unwrap().to_string().contains("items"));
    }
}
