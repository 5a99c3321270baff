//! `bench relay`: runs the null relay (a minimal baseline server) in the foreground.

use crate::descriptors;
use std::io::Write as _;
use std::net::SocketAddr;

/// Arguments for `bench relay`.
#[derive(Debug, clap::Args)]
pub(super) struct RelayArgs {
    /// Socket address for plaintext and STARTTLS connections.
    #[arg(long, default_value = "127.0.0.1:5222")]
    listen: SocketAddr,
    /// Socket address for direct TLS connections.
    #[arg(long, default_value = "127.0.0.1:5223")]
    tls_listen: SocketAddr,
    /// Password to accept for every user.
    #[arg(long, default_value = "bench")]
    password: String,
    /// Expected maximum number of connections. The open file limit is raised to match.
    #[arg(long, default_value_t = 20_000)]
    connections: usize,
    /// Base URL of the HTTP server that handles uploads (XEP-0363).
    #[arg(long, default_value = "")]
    files: String,
}

impl RelayArgs {
    /// Prints the two listen addresses, one per line, then serves until the process is terminated.
    pub(super) fn execute(self) -> anyhow::Result<()> {
        descriptors::raise_limit(self.connections)?;
        let relay = crate::relay::Relay::bind(self.listen, self.tls_listen, &self.password)?;
        let relay = relay.with_upload_url(self.files);
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", relay.addresses.starttls)?;
        writeln!(out, "{}", relay.addresses.tls)?;
        out.flush()?;
        drop(out);
        relay.run()
    }
}
