//! Certificates of the hosts. Each server keeps its own in files, so in a cluster each server is asked for them.
//! Certificates for all servers are in the database as well, and every server updates its files from there.

mod change;
mod list;

pub use self::{change::*, list::*};
use ops::{
    Subsystem,
    accounts::Password,
    certificates::{CertificateAction, CertificateAnswer, CertificateRefusal, Severity},
    cluster::NodeReply,
    prelude::*,
};

use crate::{ChangeAcme, OrderCertificate, ShowAcme};

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl Table) {
    table.add_with_command::<ListCertificates>();
    table.add::<ImportCertificate>();
    table.add_with_command::<RequestCertificate>();
    table.add_with_command::<ForgetUnreadableCertificates>();
    table.add_with_command::<CreateSelfSigned>();
    table.add_with_command::<ShowAcme>();
    table.add::<ChangeAcme>();
    table.add::<OrderCertificate>();
}

/// Logs twice a day which certificates expire soon.
pub fn expiry_job(services: &Arc<Services>) -> Job {
    let job = Job::new(
        StaticText("Warn about expiring certificates"),
        12 * HOUR,
        Arc::clone(services),
        |cx| async move {
            for certificate in cx.call(&Actor::server(), ReadCertificates { node: None }).await? {
                let (host, days) = (&certificate.host, certificate.days_left(cx.now()));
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
            Ok(Done::quietly())
        },
    );
    job.on_every_server()
}

/// Certificate files of this server.
pub trait LocalCertificates: Send + Sync {
    /// Executes a request. Changes take effect at once.
    fn handle(&self, action: CertificateAction) -> NodeReply<'_, Result<CertificateAnswer, CertificateRefusal>>;

    /// Finds the private key for a chain: the key of the open signing request, or the present key.
    fn key_for(&self, chain: &str) -> Option<Password>;

    /// Domains of the services of a host, such as its chat rooms, in ASCII. Other servers connect to them.
    fn service_domains(&self, host: &str) -> Vec<String>;
}

impl Subsystem for dyn LocalCertificates {}

/// Sends a request to this server, or to the one with this node ID.
async fn ask(cx: Call<'_>, node: Option<u64>, action: CertificateAction) -> Result<CertificateAnswer, OpsError> {
    let reply = match node {
        Some(node) if cx.clustering.node() != Some(node) => {
            let reply = cx.clustering.live.certify(node, action).await;
            reply.map_err(|why| OpsError::no_answer(node, why))?
        }
        _ => cx.subsystem::<dyn LocalCertificates>().handle(action).await,
    };
    reply.map_err(OpsError::Certificate)
}

fn incompatible_version(node: Option<u64>) -> OpsError {
    OpsError::no_answer(node.unwrap_or_default(), text!("it runs another version"))
}
