//! Parses a replication stream of the plugin `pgoutput`, in protocol version 1.

use std::borrow::Cow;

use super::position::CommitId;
use super::text::Cell;
use super::wire::{Cursor, Error};

/// A column, as a [`Relation`] describes it.
#[derive(Debug)]
pub(super) struct RelationColumn {
    pub name: String,
    /// Whether the column is part of the replica identity.
    pub is_identity: bool,
    pub type_id: u32,
    pub type_modifier: i32,
}

/// The columns of a table at the time of the changes that follow.
#[derive(Debug)]
pub(super) struct Relation {
    pub table: u32,
    pub has_full_identity: bool,
    pub columns: Vec<RelationColumn>,
}

/// A message of the stream. Tables are given by their object IDs.
#[derive(Debug)]
pub(super) enum Message<'a> {
    /// The server has sent all transactions that committed before this position.
    Keepalive(u64),
    /// A transaction begins. The number is its transaction ID.
    Begin(CommitId, u32),
    /// The transaction ends. The position is the end of its commit record.
    Commit(u64),
    Relation(Relation),
    /// An insert, update or deletion. Unless the replica identity is full, `old` has only the key, and an update has
    /// it only if the key has changed or is stored out of line.
    Row {
        table: u32,
        old: Option<Vec<Cell<'a>>>,
        new: Option<Vec<Cell<'a>>>,
    },
    Truncate(Vec<u32>),
    /// A message about a type or an origin.
    Other,
}

impl<'a> Message<'a> {
    /// Parses the body of a `CopyData` message.
    pub fn parse(body: &'a [u8]) -> Result<Self, Error> {
        let mut body = Cursor(body);
        match body.u8()? {
            b'k' => return body.u64().map(Self::Keepalive),
            // Two positions and the server's clock precede the plugin's message.
            b'w' => _ = body.bytes(24)?,
            _ => return Err(Error::malformed()),
        }
        Ok(match body.u8()? {
            b'B' => Self::Begin(CommitId { lsn: body.u64()?, time: Some(body.u64()?) }, body.u32()?),
            b'C' => Self::Commit(body.bytes(9).and_then(|_| body.u64())?),
            b'R' => Self::Relation(relation(&mut body)?),
            b'I' | b'U' | b'D' => {
                let (table, mut old, mut new) = (body.u32()?, None, None);
                while !body.0.is_empty() {
                    match body.u8()? {
                        b'K' | b'O' => old = Some(cells(&mut body)?),
                        b'N' => new = Some(cells(&mut body)?),
                        _ => return Err(Error::malformed()),
                    }
                }
                Self::Row { table, old, new }
            }
            b'T' => {
                let (count, _options) = (body.u32()?, body.u8()?);
                Self::Truncate((0..count).map(|_| body.u32()).collect::<Result<_, _>>()?)
            }
            b'Y' | b'O' => Self::Other,
            _ => return Err(Error::malformed()),
        })
    }
}

fn relation(body: &mut Cursor<'_>) -> Result<Relation, Error> {
    let (table, _schema, _name, identity) = (body.u32()?, body.string()?, body.string()?, body.u8()?);
    let count = body.u16()?;
    let column = |_| {
        Ok(RelationColumn {
            is_identity: body.u8()? & 1 == 1,
            name: String::from_utf8_lossy(body.string()?).into_owned(),
            type_id: body.u32()?,
            type_modifier: body.u32()?.cast_signed(),
        })
    };
    let columns = (0..count).map(column).collect::<Result<_, Error>>()?;
    Ok(Relation { table, has_full_identity: identity == b'f', columns })
}

fn cells<'a>(body: &mut Cursor<'a>) -> Result<Vec<Cell<'a>>, Error> {
    let count = usize::from(body.u16()?);
    let mut cells = Vec::with_capacity(count);
    for _ in 0..count {
        cells.push(match body.u8()? {
            b'n' => Cell::Null,
            b'u' => Cell::Unchanged,
            b't' => Cell::Text(Cow::Borrowed(body.u32().and_then(|length| body.bytes(length as usize))?)),
            _ => return Err(Error::malformed()),
        });
    }
    Ok(cells)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn an_insert_is_parsed_whole_or_refused(texts in prop::collection::vec(any::<Vec<u8>>(), 1..5), cut in 1..9usize) {
            let mut body = [&b"w"[..], &[0; 24], b"I\0\0\0\x07N\0", &[texts.len() as u8]].concat();
            for text in &texts {
                body.extend([&b"t"[..], &(text.len() as u32).to_be_bytes(), text].concat());
            }
            let expected = Vec::from_iter(texts.iter().map(|text| Cell::Text(text.into())));
            let is_whole = matches!(
                Message::parse(&body),
                Ok(Message::Row { table: 7, old: None, new: Some(cells) }) if cells == expected
            );
            prop_assert!(is_whole);
            prop_assert!(Message::parse(&body[..body.len() - cut.min(5)]).is_err());
        }

        #[test]
        fn no_message_panics(tag in prop::sample::select(b"BCRIUDTx".to_vec()), rest in any::<Vec<u8>>()) {
            let is_parsed = Message::parse(&[&b"w"[..], &[0; 24], &[tag], &rest].concat()).is_ok();
            prop_assert!(tag != b'x' || !is_parsed);
        }
    }
}
