//! Tests of whole connections: frames in, frames out, and the resources that the server uses afterwards.

mod entries;
mod lists;
mod refused;
mod scripts;
mod shares;
mod turns;
mod watches;
