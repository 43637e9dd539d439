//! The HTTP sink against a scripted server, and the Alertmanager sink against the real one.

mod alertmanager;
mod sink;
