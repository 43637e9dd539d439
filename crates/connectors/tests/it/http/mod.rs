//! The HTTP sink against a scripted server, and the Alertmanager sink against the real one.

pub mod alertmanager;
mod sink;
