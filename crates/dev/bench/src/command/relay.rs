//! `bench relay`.

use crate::descriptors;
use std::io::Write as _;
use std::net::SocketAddr;

/// Options of `bench relay`.
#[derive(Debug, clap::Args)]
pub(super) struct Relay {
    /// Address for plain connections and STARTTLS.
    #[arg(long, default_value = "127.0.0.1:5222")]
    listen: SocketAddr,
    /// Address for direct TLS.
    #[arg(long, default_value = "127.0.0.1:5223")]
    tls_listen: SocketAddr,
    /// The password of every user.
    #[arg(long, default_value = "bench")]
    password: String,
    /// Maximum number of connections; the limit of open files is raised for them.
    #[arg(long, default_value_t = 20_000)]
    connections: usize,
    /// Start of the addresses for uploads (XEP-0363), on a server for HTTP.
    #[arg(long, default_value = "")]
    files: String,
}

impl Relay {
    /// Prints both addresses, one per line, and serves until the process ends.
    pub(super) fn execute(self) -> anyhow::Result<()> {
        descriptors::make_room(self.connections)?;
        let relay = crate::relay::Relay::bind(self.listen, self.tls_listen, &self.password)?;
        let relay = relay.with_files(self.files);
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", relay.addresses.starttls)?;
        writeln!(out, "{}", relay.addresses.tls)?;
        out.flush()?;
        drop(out);
        relay.run()
    }
}
