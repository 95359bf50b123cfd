//! Cluster time and its dates, as leaders and followers know them.

pub(crate) mod calendar;
pub(crate) mod cluster_time;
