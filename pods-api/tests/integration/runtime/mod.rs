//! Live status from container runtimes: a fake one for what real ones do seldom, and a real containerd.

mod choice;
mod containerd;
mod doctor;
pub(crate) mod fake;
mod faults;
mod fixture;
mod live;
pub(crate) mod node;
mod outages;
mod text;
