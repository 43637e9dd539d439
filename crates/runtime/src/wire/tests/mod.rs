//! Tests of the frame codec: exact bytes, round trips, limits and malformed input.

mod golden;
mod hostile;
mod limits;
mod made;
mod round_trip;
