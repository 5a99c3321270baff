//! Operations on host certificates.
//!
//! Each node keeps its certificates in local files, so operations are directed at a specific node. Cluster-wide
//! certificates are also stored in the database, and every node syncs its files from there.

mod change;
mod list;

pub use self::{change::*, list::*};
use ops::{
    Subsystem,
    accounts::Password,
    certificates::{CertificateAction, CertificateRejection, CertificateResponse, Severity},
    cluster::NodeReply,
    prelude::*,
};

use crate::{ChangeAcme, OrderCertificate, ShowAcme};

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListCertificates>();
    table.add::<ImportCertificate>();
    table.add_with_command::<RequestCertificate>();
    table.add_with_command::<DeleteUnreadableCertificates>();
    table.add_with_command::<CreateSelfSigned>();
    table.add_with_command::<ShowAcme>();
    table.add::<ChangeAcme>();
    table.add::<OrderCertificate>();
}

/// Builds the job that warns about expiring certificates twice a day.
pub fn expiry_job(services: &Arc<Services>) -> Job {
    let job = Job::new(
        StaticText("Warn about expiring certificates"),
        12 * HOUR,
        Arc::clone(services),
        |cx| async move {
            for certificate in cx.call(&Actor::server(), ReadCertificates { node: None }).await? {
                let host = &certificate.host;
                let days = certificate.days_left(cx.now());
                match certificate.expiry_severity(cx.now()) {
                    Severity::Bad => tracing::error!(
                        host,
                        days,
                        "certificate expires in a few days or has expired: renew it now"
                    ),
                    Severity::Warn => tracing::warn!(host, days, "certificate expires soon: renew it"),
                    Severity::Good => {}
                }
            }
            Ok(JobSuccess::without_summary())
        },
    );
    job.on_every_node()
}

/// Access to this node's certificate files.
pub trait LocalCertificates: Send + Sync {
    /// Performs an action. Changes take effect immediately.
    fn handle(&self, action: CertificateAction) -> NodeReply<'_, Result<CertificateResponse, CertificateRejection>>;

    /// Finds the private key for a chain, checking the pending CSR's key and the current key.
    fn key_for(&self, chain: &str) -> Option<Password>;

    /// Returns a host's service domains, such as its MUC domain, in ASCII form. Remote servers connect to these.
    fn service_domains(&self, host: &str) -> Vec<String>;
}

impl Subsystem for dyn LocalCertificates {}

/// Performs an action on the given node, defaulting to this one.
async fn run_on_node(
    cx: Call<'_>,
    node: Option<u64>,
    action: CertificateAction,
) -> Result<CertificateResponse, OpsError> {
    let reply = match node {
        Some(node) if cx.clustering.node() != Some(node) => {
            let reply = cx.clustering.live.certificate_action(node, action).await;
            reply.map_err(|reason| OpsError::node_unreachable(node, reason))?
        }
        _ => cx.subsystem::<dyn LocalCertificates>().handle(action).await,
    };
    reply.map_err(OpsError::Certificate)
}

fn incompatible_version(node: Option<u64>) -> OpsError {
    OpsError::node_unreachable(node.unwrap_or_default(), text!("it is running an incompatible version"))
}
