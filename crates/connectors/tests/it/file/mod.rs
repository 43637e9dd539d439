//! Tests of the file, stdin and generator connectors in real local runs.

mod archives;
mod generator;
mod loss;
mod many;
mod sink;
mod source;
mod staging;
mod support;
mod unfinished;
