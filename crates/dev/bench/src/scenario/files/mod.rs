//! File transfer scenario (XEP-0363): a client requests an upload slot, then transfers the file over plain HTTP.

pub(crate) mod http;
pub(crate) mod slot;

use super::RunContext;
use super::meter::Meter;
use crate::report::Report;
use anyhow::ensure;

const MEGABYTE: u64 = 1_000_000;

/// Parameters for the file transfer scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Files {
    /// File size in megabytes.
    #[arg(long, default_value_t = Self::default().megabytes)]
    pub megabytes: u64,
    /// Measure the download instead of the upload.
    #[arg(long)]
    pub download: bool,
}

impl Default for Files {
    fn default() -> Self {
        Self {
            megabytes: 100,
            download: false,
        }
    }
}

impl Files {
    /// Uploads one file and, if `download` is set, downloads it again. Reports only the last transfer.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        let server = context.server;
        let bytes = self.megabytes * MEGABYTE;
        let slot = slot::request(context, bytes)?;
        let meter = Meter::start(server)?;
        http::put(&slot.put, bytes)?;
        let mut usage = meter.stop()?;
        if self.download {
            let meter = Meter::start(server)?;
            let received = http::get(&slot.get)?;
            usage = meter.stop()?;
            ensure!(received == bytes, "expected {bytes} bytes, received {received}");
        }
        let name = if self.download { "download" } else { "upload" };
        Ok(Report {
            scenario: format!("{name} of {} megabytes", self.megabytes),
            unit: Some("megabyte"),
            count: self.megabytes,
            peak_resident_bytes: server.peak_resident_bytes()?,
            ..usage
        })
    }
}
