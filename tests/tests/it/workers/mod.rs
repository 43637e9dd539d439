//! Tests topologies on real worker and slot processes, including their recovery from failures.

mod checkpoints;
mod deaths;
mod deployments;
mod guard;
mod health;
mod keyed_state;
mod life;
mod lines;
mod metrics;
mod moves;
mod positions;
mod restored;
mod rolling_upgrade;
mod scaling;
mod secured;
mod slot_inputs;
mod upgrades;
