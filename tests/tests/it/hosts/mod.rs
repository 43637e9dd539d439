//! Clusters on hosts of their own, in network namespaces: cables that are pulled, cut one way, slow and lossy, and masters that all die.
//!
//! It takes root, and says so where it can't be had; with `SQUALL_HOSTS=required` that is a failure.

mod cables;
mod outage;
mod support;
