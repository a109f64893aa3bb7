//! Live status from a fake container runtime, which can do what real ones do seldom.

mod choice;
mod doctor;
mod faults;
mod fixture;
mod live;
mod outages;
mod text;

use crate::support::runtime::fake;
