//! The master's gRPC services, which validate requests and build responses.

pub(crate) mod bucket;
mod checkpoint_rules;
pub(crate) mod checkpoints;
mod chunks;
pub(crate) mod cluster;
mod costs;
mod dry_run;
mod edits;
mod enabling;
mod kill;
pub(crate) mod link;
pub(crate) mod live;
mod logs;
mod members;
pub(crate) mod nodes;
mod overrides;
mod pipeline_input;
pub(crate) mod pipelines;
pub(crate) mod read;
mod rebalance;
pub(crate) mod rejected;
pub(crate) mod result_feed;
pub(crate) mod results;
mod rollback;
mod scaling;
pub(crate) mod secrets;
mod staged_rows;
mod state_moves;
pub(crate) mod store;
mod storm_jar;
#[cfg(test)]
mod tests;
pub(crate) mod topologies;
pub(crate) mod upgrade;
mod waiting_secrets;
mod watch;
mod why;
