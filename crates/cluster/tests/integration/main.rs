//! Tests of the public interface: whole clusters in one process, links over loopback, and the lease simulation.

mod engine;
mod links;
mod simulation;
