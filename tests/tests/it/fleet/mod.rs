//! Clusters that `squall init` and `squall join` make, and the pipelines that `squall apply` keeps on them.

mod apply;
mod compile;
mod nodes;
mod secrets;
mod site;
