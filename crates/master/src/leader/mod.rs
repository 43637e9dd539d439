//! The leader's background tasks: worker monitoring, planning, migrations, upgrades and maintenance.
//!
//! Their state is not replicated. It is dropped when leadership ends, and the next leader rebuilds it.

mod backoff;
#[cfg(feature = "simulation")]
mod bare;
pub(crate) mod clocks;
mod decisions;
mod desired;
mod fenced;
mod finishing;
pub(crate) mod handle;
mod kills;
pub(crate) mod leadership;
pub(crate) mod losses;
mod maintenance;
mod member_poll;
mod migrations;
mod monitor;
mod monitored;
mod ordering;
pub(crate) mod pending_reports;
mod planner;
mod recorder;
mod rules;
mod settings;
mod slot_tracker;
mod stats;
mod stranded;
mod term;
mod upgrades;
mod wait;

#[cfg(feature = "simulation")]
pub use bare::{BareLeader, Question};
pub(crate) use decisions::Blocked;
pub(crate) use finishing::run as finishing;
pub(crate) use kills::run as kills;
pub(crate) use maintenance::run as maintenance;
pub(crate) use member_poll::run as member_poll;
pub(crate) use migrations::run as migrations;
pub(crate) use planner::{input as planner_input, is_same_tasks, planned_as_it_is, stand_beside};
pub(crate) use rules::{fits_alone, sound};
pub(crate) use settings::Settings;
pub(crate) use term::Term;
pub(crate) use upgrades::run as upgrades;
