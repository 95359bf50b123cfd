//! The path of every request, whatever its format: it is admitted, and sent to the node that
//! answers it.

pub(crate) mod admitted;
pub(crate) mod budget;
pub(crate) mod catch_up;
pub(crate) mod forward;
pub(crate) mod logins;
pub(crate) mod lost_admin;
pub(crate) mod origin;
pub(crate) mod router;
pub(crate) mod stale;
pub(crate) mod undecided;
pub(crate) mod usage;
pub(crate) mod weight;
