//! The messages between a server and a query process. Both run the same binary, and share a Unix socket.
//!
//! A frame is its length as a little-endian `u32`, a message in postcard, and possibly encoded rows. The server sends a
//! [`Job`], followed by the job's open files, and the process answers with [`Report`]s.

use std::borrow::Cow;
use std::io;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use squall_sql::physical::TimeKinds;
use squall_sql::{NominalType, Parameter};
use squall_types::result::Layout;
use squall_types::{Column, DataType, Value};

use super::system::Directory;
use crate::error::Error;
use crate::table::RowFormat;

/// The work that is wanted for a query.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Goal {
    Rows,
    /// Only the columns and the types of the client's parameters, which have no values yet.
    Describe,
    /// Only the plan.
    Explain,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Job<'a> {
    pub sql: Cow<'a, str>,
    /// In the order in which the query names them.
    pub tables: Vec<JobTable<'a>>,
    /// Set if the query calls a function of the catalog.
    pub directory: Option<Directory>,
    pub parameters: Cow<'a, [Parameter]>,
    pub time_zone: Cow<'a, str>,
    pub goal: Goal,
    pub memory: u64,
    /// The number of files that follow. They are in the order of the segments.
    pub files: usize,
}

#[derive(Serialize, Deserialize)]
pub(super) enum JobTable<'a> {
    Supplied {
        columns: Cow<'a, [Column]>,
        rows: Cow<'a, [Vec<Value>]>,
    },
    Stored {
        layout: Cow<'a, Layout>,
        nominal: Cow<'a, [NominalType]>,
        format: RowFormat,
        key_groups: u16,
        bytes: u64,
        /// The runs of each task, if the goal is [`Goal::Rows`].
        tasks: Vec<Vec<JobRun>>,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct JobRun {
    pub groups: Range<u16>,
    pub segments: Vec<JobSegment>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct JobSegment {
    pub bytes: usize,
    pub checksum: u64,
    pub groups: (u16, u16),
    /// The data of a segment that is too small for a file.
    pub data: Option<ByteBuf>,
}

/// The outcome of planning.
#[derive(Serialize, Deserialize)]
pub(super) struct Description {
    pub columns: Vec<Column>,
    pub times: TimeKinds,
    pub parameters: Vec<Option<DataType>>,
    /// The lines of the plan, if the goal is [`Goal::Explain`].
    pub plan: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    /// It comes first, unless planning fails. It is the last report if the goal is not [`Goal::Rows`].
    Planned(Description),
    /// The frame ends with this many rows.
    Rows {
        count: u64,
        is_last: bool,
    },
    Failed(Error),
}

/// Appends a frame.
pub(super) fn encode(message: &impl Serialize, rows: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let start = out.len();
    out.extend([0; 4]);
    postcard::to_extend(message, &mut *out).map_err(io::Error::other)?;
    out.extend_from_slice(rows);

    let length = u32::try_from(out.len() - start - 4).map_err(io::Error::other)?;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Returns the message and the rows of a frame without its length.
pub(super) fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> io::Result<(T, &[u8])> {
    postcard::take_from_bytes(body).map_err(io::Error::other)
}
