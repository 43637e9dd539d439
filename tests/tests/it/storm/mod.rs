//! Tests `squall jar` with Storm's own libraries and examples, and with the topologies in `java/`.

mod cluster;
mod kafka;
mod local;
mod support;
