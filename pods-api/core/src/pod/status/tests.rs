//! Tests of the derived status. Most are tables of cases.

mod conditions;
mod containers;
mod decision;
mod divergence;
mod exits;
mod fields;
mod forgotten;
mod messages;
mod network;
mod older_kubelets;
mod overlay;
mod phase;
mod probes;
mod properties;
mod reboots;
mod resizes;
