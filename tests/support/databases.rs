//! Runs the database servers shared by a whole test run.
//!
//! Starts one server of each kind, prints a `NAME=URL` line for each followed by an empty line, and stops the servers
//! when stdin closes.

use std::io::Read as _;

use testkit::databases::{Durability, Kind, Server};

fn main() {
    let kinds = Kind::ALL.into_iter().filter_map(|kind| Some((kind, kind.env_var()?)));
    let starting: Vec<_> = kinds
        .map(|(kind, variable)| {
            (
                kind,
                variable,
                std::thread::spawn(move || Server::start(kind, Durability::Relaxed)),
            )
        })
        .collect();
    let mut servers = Vec::new();
    for (kind, variable, server) in starting {
        match server.join() {
            Ok(Ok(server)) => {
                println!("{variable}={}", server.url());
                servers.push(server);
            }
            Ok(Err(error)) => eprintln!("failed to start {kind}: {error:#}"),
            Err(_) => eprintln!("failed to start {kind}"),
        }
    }
    println!();
    // Stdin also closes if the parent dies, so the servers cannot outlive it.
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    drop(servers);
}
