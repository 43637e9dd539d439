//! Tests the runtime's guarantees through the public API, with real threads.

mod admission;
mod async_bolts;
mod deadlines;
mod direct;
mod failures;
mod figures;
mod groupings;
mod lifecycle;
mod marks;
mod pressure;
mod reject;
mod spouts;
mod state;
mod timers;
mod tokens;
mod views;
