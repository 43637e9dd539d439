//! The dashboard's API, taps and views, on real processes.

mod access;
mod alerts;
mod editor;
pub mod http;
mod live;
mod local;
mod losses;
mod pipelines;
