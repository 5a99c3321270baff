//! Listener behavior under file descriptor exhaustion.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use transport::ListenerSettings;

use super::support::{default_limiter, listen};

const CHILD: &str = "TRANSPORT_TEST_DESCRIPTORS";

struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn listener_recovers_after_running_out_of_descriptors() {
    // The limit is per process, so the test re-executes itself to act as the server.
    if std::env::var_os(CHILD).is_some() {
        return child_process();
    }
    let child = Command::new("sh")
        .args(["-c", r#"ulimit -n 128 && exec "$0" "$@""#])
        .arg(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "descriptors::listener_recovers_after_running_out_of_descriptors",
            "--nocapture",
        ])
        .env(CHILD, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut server = Server(child);
    let mut input = server.0.stdin.take().unwrap();
    let mut lines = BufReader::new(server.0.stdout.take().unwrap()).lines();
    let mut wait_for = move |start: &str| loop {
        let line = lines.next().expect("the child is running").unwrap();
        if let Some(rest) = line.strip_prefix(start) {
            return rest.to_owned();
        }
    };
    let address: SocketAddr = wait_for("address ").parse().unwrap();
    assert_eq!(read_greeting(address).unwrap(), "hello");
    writeln!(input, "take all").unwrap();
    wait_for("taken");
    for _ in 0..3 {
        assert_ne!(read_greeting(address).unwrap_or_default(), "hello");
    }
    writeln!(input, "give back").unwrap();
    wait_for("given");
    assert_eq!(read_greeting(address).unwrap(), "hello");
}

/// Connects and returns everything the server sends before closing the connection.
fn read_greeting(address: SocketAddr) -> std::io::Result<String> {
    let mut client = TcpStream::connect(address)?;
    client.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut text = String::new();
    client.read_to_string(&mut text)?;
    Ok(text)
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn child_process() {
    let (address, _stop) = listen(ListenerSettings::default(), &default_limiter(), |connection| {
        let _ = connection.socket.try_write(b"hello");
    });
    println!("\naddress {address}");
    let commands = tokio::task::spawn_blocking(|| {
        let mut held = Vec::new();
        for line in std::io::stdin().lines() {
            match line.unwrap().as_str() {
                "take all" => {
                    while let Ok(file) = File::open("/dev/null") {
                        held.push(file);
                    }
                    println!("taken");
                }
                _ => {
                    held.clear();
                    println!("given");
                }
            }
        }
    });
    commands.await.unwrap();
}
