//! Warnings for administrators: servers that have failed or are slow, and problems that the health checks found on any
//! member of the cluster. Each administrator can dismiss a warning. It comes back when it changes.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use storage::{AccountId, Storage};
use text::text;

use crate::{
    Actor, Audit, ClusterSummary, Clustering, FailedServer, Finding, HealthWarnings, NodeState, OpsError, Servers,
    SlowServer, audit::AuditAction, lookup::find_account,
};

/// Operations on warnings.
#[derive(Clone)]
pub struct Warnings {
    storage: Storage,
    clustering: Clustering,
    servers: Servers,
    audit: Audit,
}

/// All warnings at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WarningList {
    /// Time of the last health checks, in microseconds since 1970; none: no checks yet.
    pub checked_at: Option<i64>,
    /// Whether new checks are in progress.
    pub is_checking: bool,
    /// The warnings, worst first.
    pub warnings: Vec<Warning>,
}

/// A warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// Hash of its text: a changed warning has another one. It does not depend on the servers that have found it.
    pub id: String,
    /// Whether the actor has dismissed it.
    pub is_dismissed: bool,
    /// Names of the servers that it is about, sorted.
    pub servers: Vec<String>,
    cause: Cause,
    /// Outside of a cluster, a finding needs no name of a server.
    is_in_cluster: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Cause {
    Server(FailedServer),
    Slow(SlowServer),
    Finding(Finding),
}

impl Warnings {
    /// Operations on the warnings of these servers.
    #[must_use]
    pub fn new(storage: Storage, clustering: Clustering, servers: Servers, audit: Audit) -> Self {
        Self {
            storage,
            clustering,
            servers,
            audit,
        }
    }

    /// Lists all warnings. Those that the actor has dismissed are marked.
    ///
    /// # Errors
    /// If the actor may not see the whole server, or the database fails.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor) -> Result<WarningList, OpsError> {
        let health = self.servers.health_warnings(actor)?;
        let dismissed = match self.account(actor).await? {
            Some(account) => self.storage.dismissed_warnings().list(account).await?,
            None => Vec::new(),
        };
        Ok(WarningList::of(self.clustering.summary().await, health, &dismissed))
    }

    /// Returns the serious warnings that are new. They are new only once, on whatever server this is called.
    ///
    /// # Errors
    /// Same as [`Warnings::list`].
    #[crate::boxed]
    pub async fn take_new(&self, actor: &Actor) -> Result<Vec<Warning>, OpsError> {
        let mut warnings = self.list(actor).await?.warnings;
        warnings.retain(Warning::is_serious);
        let ids: Vec<String> = warnings.iter().map(|warning| warning.id.clone()).collect();
        let new = self.storage.reported_warnings().record(&ids).await?;
        warnings.retain(|warning| new.contains(&warning.id));
        Ok(warnings)
    }

    /// Dismisses a warning for the actor. Others still see it.
    ///
    /// # Errors
    /// If the actor is no account, or a token that may only read, or there is no such warning any more.
    #[crate::boxed]
    pub async fn dismiss(&self, actor: &Actor, id: &str) -> Result<(), OpsError> {
        self.change(actor, "warning.dismiss", id, true).await
    }

    /// Shows a dismissed warning again.
    ///
    /// # Errors
    /// Same as [`Warnings::dismiss`].
    #[crate::boxed]
    pub async fn restore(&self, actor: &Actor, id: &str) -> Result<(), OpsError> {
        self.change(actor, "warning.restore", id, false).await
    }

    async fn change(&self, actor: &Actor, act: &'static str, id: &str, is_dismissed: bool) -> Result<(), OpsError> {
        let list = self.list(actor).await.unwrap_or_default();
        let found = list.warnings.iter().find(|warning| warning.id == id);
        let target = found.map_or_else(|| id.to_owned(), Warning::text);
        let work = async {
            actor.require_server()?;
            // A token changes what the administrator sees that it acts for.
            if matches!(actor, Actor::Token { .. }) {
                actor.require_owner()?;
            }
            let account = self.account(actor).await?;
            let account = account.ok_or_else(|| {
                OpsError::Refused(text!("only an administrator with an account can dismiss a warning"))
            })?;
            if found.is_none() {
                return Err(OpsError::Refused(text!(
                    "this warning has changed, or its cause is gone"
                )));
            }
            let dismissed = self.storage.dismissed_warnings();
            if is_dismissed {
                dismissed.add(account, id).await?;
            } else {
                dismissed.remove(account, id).await?;
            }
            Ok(())
        };
        self.audit.record(actor, AuditAction::new(act, &target), work).await
    }

    /// Account of the actor. None for users of this machine.
    async fn account(&self, actor: &Actor) -> Result<Option<AccountId>, OpsError> {
        let (Actor::Account { jid, .. } | Actor::Token { jid, .. }) = actor else {
            return Ok(None);
        };
        let account = find_account(&self.storage, jid).await?;
        Ok(account.map(|account| account.id))
    }
}

impl WarningList {
    /// The warnings for this state of the cluster and these results. `dismissed` has IDs of warnings. A problem that
    /// several servers have found is one warning.
    #[must_use]
    pub fn of(summary: ClusterSummary, health: HealthWarnings, dismissed: &[String]) -> Self {
        let failed = summary
            .failed
            .into_iter()
            .map(|it| (it.name.clone(), Cause::Server(it)));
        let slow = summary.slow.into_iter().map(|it| (it.name.clone(), Cause::Slow(it)));
        let problems = health
            .findings
            .into_iter()
            .filter(|(_, found)| found.severity != "good");
        let problems = problems.map(|(server, found)| (server, Cause::Finding(found)));
        let mut warnings: Vec<Warning> = Vec::new();
        for (server, cause) in failed.chain(slow).chain(problems) {
            let index = warnings.iter().position(|warning| warning.cause == cause);
            let index = index.unwrap_or_else(|| {
                warnings.push(Warning {
                    is_in_cluster: summary.state != NodeState::Alone,
                    ..Warning::of(cause, dismissed)
                });
                warnings.len() - 1
            });
            let servers = &mut warnings[index].servers;
            if let Err(place) = servers.binary_search(&server) {
                servers.insert(place, server);
            }
        }
        warnings.sort_by_key(|warning| !warning.is_serious());
        Self {
            checked_at: health.looked_at,
            is_checking: health.is_checking,
            warnings,
        }
    }
}

impl Warning {
    fn of(cause: Cause, dismissed: &[String]) -> Self {
        let mut warning = Self {
            id: String::new(),
            is_dismissed: false,
            servers: Vec::new(),
            cause,
            is_in_cluster: false,
        };
        warning.id = HEXLOWER.encode(&Sha256::digest(warning.text()));
        warning.is_dismissed = dismissed.contains(&warning.id);
        warning
    }

    /// The warning in English, with its severity.
    fn text(&self) -> String {
        let Finding {
            severity,
            subject,
            message,
            ..
        } = self.describe_cause(&|micros| micros.to_string());
        format!("{severity}: {subject}: {message}")
    }

    /// Whether it is an error. Administrators get a message about those.
    #[must_use]
    pub fn is_serious(&self) -> bool {
        match &self.cause {
            Cause::Server(_) => true,
            Cause::Slow(_) => false,
            Cause::Finding(finding) => finding.severity == "bad",
        }
    }

    /// Its subject without any name, in English and in lower case: `server`, `certificate`, `backup`, …
    #[must_use]
    pub fn topic(&self) -> String {
        match &self.cause {
            Cause::Server(_) | Cause::Slow(_) => "server".to_owned(),
            Cause::Finding(finding) => finding.subject.to_string().to_lowercase(),
        }
    }

    /// Whether it names a sender that floods. Such a warning is about the whole cluster.
    #[must_use]
    pub fn is_about_sender(&self) -> bool {
        self.topic() == "abuse"
    }

    /// Describes the warning; `time` formats times. In a cluster, the subject names the servers.
    #[must_use]
    pub fn describe(&self, time: &dyn Fn(i64) -> String) -> Finding {
        let mut finding = self.describe_cause(time);
        if self.is_in_cluster && matches!(self.cause, Cause::Finding(_)) && !self.is_about_sender() {
            let (subject, servers) = (finding.subject, self.servers.join(", "));
            finding.subject = text!("{subject} on {servers}");
        }
        finding
    }

    fn describe_cause(&self, time: &dyn Fn(i64) -> String) -> Finding {
        let server = match &self.cause {
            Cause::Finding(finding) => return finding.clone(),
            Cause::Slow(server) => {
                return Finding {
                    severity: "warn",
                    subject: text!("server {name}", name = &server.name),
                    message: server.message(&time(server.slowness.since)),
                    advice: Some(server.advice()),
                };
            }
            Cause::Server(server) => server,
        };
        let name = &server.name;
        Finding {
            severity: "bad",
            subject: text!("server {name}"),
            message: match server.silent_since {
                Some(since) => text!("silent since {since}", since = time(since)),
                None => text!("cut off from the cluster: it serves no clients"),
            },
            advice: Some(match server.silent_since {
                Some(_) => {
                    text!("start it again; if it will not come back, remove it from the list (hearth cluster remove)")
                }
                None => text!("check its connections to the database and to the other servers"),
            }),
        }
    }

    /// Name for links to the server that the warning is about, as [`crate::NodeInfo::link_name`].
    #[must_use]
    pub fn server(&self) -> Option<&str> {
        match &self.cause {
            Cause::Server(server) => Some(&server.link_name),
            Cause::Slow(server) => Some(&server.link_name),
            Cause::Finding(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(silent_since: Option<i64>) -> Cause {
        Cause::Server(FailedServer {
            node: 7,
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            silent_since,
        })
    }

    fn slow(since: i64) -> Cause {
        Cause::Slow(SlowServer {
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            slowness: crate::Slowness {
                cause: crate::SlowCause::Processor,
                since,
            },
        })
    }

    fn finding(severity: &'static str, advice: Option<text::Text>) -> Cause {
        Cause::Finding(Finding {
            severity,
            subject: text!("DNS"),
            message: text!("words"),
            advice,
        })
    }

    #[test]
    fn a_dismissed_warning_comes_back_when_it_changes() {
        let dismissed = [
            Warning::of(server(Some(1)), &[]).id,
            Warning::of(slow(1), &[]).id,
            Warning::of(finding("warn", None), &[]).id,
        ];
        for (cause, expected) in [
            (server(Some(1)), true),
            (server(Some(2)), false),
            (server(None), false),
            (slow(1), true),
            (slow(2), false),
            (finding("warn", None), true),
            (finding("warn", Some(text!("other words"))), true),
            (finding("bad", None), false),
        ] {
            let warning = Warning::of(cause, &dismissed);
            assert_eq!(warning.is_dismissed, expected, "{warning:?}");
            assert_eq!(warning.id.len(), 64);
        }
    }
}
