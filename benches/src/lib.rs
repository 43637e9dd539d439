//! Code shared by the benchmark programs.

pub mod error;
pub mod flow;
pub mod gauge;
pub mod meter;

/// The input of the word count benchmarks and of their probe.
pub const SENTENCES: [&str; 5] = [
    "the cow jumped over the moon",
    "an apple a day keeps the doctor away",
    "four score and seven years ago",
    "snow white and the seven dwarfs",
    "i am at two with nature",
];
