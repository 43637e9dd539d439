//! The rewrite rules, one in each file. `tests/plans` has golden plans for each.
//!
//! A logical rule runs when a node is added on top of a tree, so every node has its final properties. A physical rule
//! runs on the nodes that the tree was lowered to.

mod combine;
mod common_keys;
mod distinct;
mod emit;
mod interval_join;
mod join_keys;
mod join_order;
mod over_mode;
mod push_filters;
mod range_join;
mod rank_limit;
mod retract_windows;
mod skip_shuffles;
mod threshold;
mod weights;
mod window_key;

pub(super) use combine::combine;
pub(super) use common_keys::conjuncts_with_keys;
pub(super) use distinct::distinct;
pub use emit::Demand;
pub(super) use emit::choose_emit;
pub(super) use join_keys::{as_key, with_keys};
pub(super) use join_order::{has_cross_join, order_joins};
pub(super) use over_mode::{over, sort, top_n};
pub(super) use push_filters::{filter, join};
pub use range_join::JoinRange;
pub(super) use retract_windows::retract_windows;
pub(super) use skip_shuffles::skip_shuffles;
pub use threshold::Threshold;
pub(super) use weights::add_weights;
pub(super) use window_key::aggregate;
