//! Generates each host's provider file (format version 2), the JSON document that describes a public server to the
//! directory at providers.xmpp.net.
//!
//! Upload and archive limits are derived from the live settings. The administrator supplies all other fields.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http_server::{BoxFuture, HttpSettings, ProviderFileError, ProviderFiles, default_provider_details};
use im::LiveSettings;
use router::Router;
use serde_json::{Map, Value};
use uploads::Files;

/// The format uses decimal megabytes.
const MEGABYTE: u64 = 1_000_000;
/// The format's value for a limit below one megabyte or one day. It is also used when the feature is disabled.
const BELOW_MINIMUM: i64 = -1;

/// Generates provider files from the current settings.
pub(crate) struct HostProviderFiles {
    pub(crate) router: Arc<Router>,
    pub(crate) features: LiveSettings,
    pub(crate) files: Files,
    pub(crate) http: Arc<ArcSwap<HttpSettings>>,
}

impl ProviderFiles for HostProviderFiles {
    fn for_domain<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Result<Value, ProviderFileError>> {
        Box::pin(async move {
            let host = self.router.hosts().id(domain).ok_or(ProviderFileError::UnknownHost)?;
            let host_limits = self.router.storage().archives().host_limits(host).await;
            let host_days = host_limits.map_err(|_| ProviderFileError::Unavailable)?.max_days;
            let archive = self.features.load().archive.clone();
            let archive_days = archive.is_enabled.then(|| host_days.unwrap_or(archive.limits.max_days));
            let details = self.http.load().provider_details.replace("{host}", domain);
            Ok(document(&details, &self.files.settings(), archive_days))
        })
    }
}

/// Builds the JSON document. `archive_days` is `None` if archiving is disabled, and 0 for unlimited retention.
fn document(details: &str, files: &uploads::Settings, archive_days: Option<u32>) -> Value {
    let mut document = default_provider_details();
    for (key, value) in serde_json::from_str::<Map<String, Value>>(details).unwrap_or_default() {
        document[key] = value;
    }
    // There is no total quota per account. The effective maximum is the daily quota times the retention period.
    let bytes = files
        .bytes_per_day
        .saturating_mul(files.retention_days.into())
        .min(files.total_bytes);
    let megabytes = Some(bytes / MEGABYTE).filter(|megabytes| files.is_enabled && *megabytes > 0);
    let file_days = files.is_enabled.then_some(files.retention_days);
    for (key, value) in [
        ("maximumHttpFileUploadTotalSize", megabytes),
        ("maximumHttpFileUploadStorageTime", file_days.map(u64::from)),
        (
            "maximumMessageArchiveManagementStorageTime",
            archive_days.map(u64::from),
        ),
    ] {
        document[key] = value.map_or(BELOW_MINIMUM.into(), Value::from);
    }
    document
}
