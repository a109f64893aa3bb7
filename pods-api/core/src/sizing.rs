//! How many pods a node can have, and how much memory they and their caches may take.
//! `docs/concepts/sizing.md` describes this for users.

pub mod cache_budget;
pub mod memory;
pub mod supported_node;
