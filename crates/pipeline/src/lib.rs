//! Checks topology files and builds topologies from them.
