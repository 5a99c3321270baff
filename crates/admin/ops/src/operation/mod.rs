//! The [`Operation`] trait, and [`Services::call`], which authorizes, audits and runs every operation.
//!
//! Invariant: an operation never runs without authorization. `run` requires a `Call`, which only this module can
//! construct.
//!
//! - `route`: the mapping to the REST API
//! - `command`: the mapping to the CLI, and output formatting
//! - `page`, `fields`: pagination, and parsing of IDs and timestamps

mod command;
mod fields;
mod page;
mod route;

use std::ops::Deref;

use futures_util::{future::BoxFuture, stream::BoxStream};
use serde::{Serialize, de::DeserializeOwned};
use utoipa::ToSchema;

pub use command::{Command, Printout, csv_line, format_timestamp, one_line, or_dash, parse_time, yes_or_no};
pub(crate) use fields::micros;
pub use fields::{time, timestamp};
pub use page::{MAX_PAGE_SIZE, Page, truncate_page};
pub use route::{Body, Method, Route, Success};

use crate::{Actor, Effect, OpsError, Permission, Services, audit::Entry, cluster::NodeNames};

/// Common imports for modules that define operations.
pub mod prelude {
    pub use std::sync::Arc;

    pub use base::aliases::NameKind;
    pub use base::jobs::{HOUR, Job, JobSuccess, MINUTE};
    pub use clap::{Args, ValueEnum};
    pub use i18n::{StaticText, Text, Translatable, counted, text};
    pub use jiff::Timestamp;
    pub use serde::{Deserialize, Serialize};
    pub use utoipa::ToSchema;

    pub(crate) use super::fields::{read_time, require_future};
    pub use super::{
        Call, Command, Download, Operation, OperationTable, Page, Printout, Route,
        fields::{parse_id, time},
        format_timestamp, or_dash, truncate_page, yes_or_no,
    };
    pub use crate::{Actor, Effect, OpsError, Permission, Services, audit::Entry};
}

/// An administrative action. The implementing type holds the request parameters.
///
/// Doc comments on the type and its fields become the OpenAPI description and the CLI help, so write the summary in the
/// imperative: "Destroy a room."
// Avoid `#[async_trait]` here: its lifetime bounds make the compiler prove again, for each operation, that every
// service is `Sync`, which takes minutes.
pub trait Operation: Sized + Send + Sync + 'static {
    /// Name in the audit log, such as `room.destroy`.
    const NAME: &str;
    /// Method and path in the REST API. Without one, the operation is only available to the console and ad-hoc
    /// commands.
    const ROUTE: Route = Route::NONE;
    /// Required role. Request-specific checks, such as access to a host, belong in `run`.
    const PERMISSION: Permission;
    /// The security-sensitive effects that a request can have, such as revealing message content. The actor must be
    /// authorized for each one that applies. Omit the effects of nested operations, which are authorized separately.
    const EFFECTS: &[Effect];
    /// The value returned on success.
    type Output: Send;

    /// Builds the audit entry that is written before `run`. Defaults to an empty entry for all routes except `GET`.
    ///
    /// This is called even for unauthorized requests, so it must have no side effects.
    fn audit(&self, _cx: Call<'_>) -> impl Future<Output = Option<Entry>> + Send {
        std::future::ready(Self::ROUTE.is_mutating().then(Entry::default))
    }

    /// Returns whether this particular request has `effect`, one of [`Self::EFFECTS`]. Defaults to `true`.
    ///
    /// Called only if the actor has the required role but is not authorized for `effect`, so returning `false` lets the
    /// request proceed. Must have no side effects.
    ///
    /// # Errors
    /// Fails if a lookup fails, in which case the request is rejected.
    fn has_effect(&self, _cx: Call<'_>, _effect: Effect) -> impl Future<Output = Result<bool, OpsError>> + Send {
        std::future::ready(Ok(true))
    }

    /// Performs the operation. Invoke it through [`Services::call`], which is the only way to obtain a [`Call`].
    ///
    /// # Errors
    /// Fails if the request is rejected, or on a database error.
    fn run(self, cx: Call<'_>) -> impl Future<Output = Result<Self::Output, OpsError>> + Send;

    /// Describes a successful result for the audit log.
    fn outcome(_output: &Self::Output) -> String {
        "done".to_owned()
    }
}

/// An operation whose request and output are JSON-serializable, as the REST API requires.
pub trait JsonOperation:
    Operation<Output: Serialize + DeserializeOwned + ToSchema> + Serialize + DeserializeOwned + ToSchema
{
}

impl<O> JsonOperation for O where
    O: Operation<Output: Serialize + DeserializeOwned + ToSchema> + Serialize + DeserializeOwned + ToSchema
{
}

/// A streamed result that is too large to buffer. It is complete only if the stream runs to its end.
pub type Download = BoxStream<'static, Result<Vec<u8>, OpsError>>;

/// A registry of operations, implemented by the REST API and the CLI. [`declare`](crate::declare) registers every
/// operation in this crate that has a REST route.
pub trait OperationTable {
    /// Registers an operation that has no generated CLI command.
    fn add<O: JsonOperation>(&mut self);

    /// Registers an operation along with its CLI command.
    fn add_with_command<O: JsonOperation + Command>(&mut self) {
        self.add::<O>();
    }

    /// Registers an operation that streams a file of the given media type.
    fn add_download<O>(&mut self, media_type: &'static str)
    where
        O: Operation<Output = Download> + DeserializeOwned + ToSchema;
}

/// The context of a running operation: the actor, plus access to all [`Services`].
#[derive(Clone, Copy)]
pub struct Call<'a> {
    services: &'a Services,
    /// The user or API client that made the request.
    pub actor: &'a Actor,
    /// Whether the request came from another, already authorized operation.
    pub(crate) is_nested: bool,
}

impl Services {
    /// Checks the actor's role and the request's effects, writes the audit entry, and runs the operation. If it
    /// changes properties or hosts, this also waits for this node to apply them.
    ///
    /// # Errors
    /// Fails if the actor lacks permission, if the operation rejects the request, or on a database error.
    pub fn call<'a, O: Operation>(
        &'a self,
        actor: &'a Actor,
        request: O,
    ) -> BoxFuture<'a, Result<O::Output, OpsError>> {
        let cx = Call {
            services: self,
            actor,
            is_nested: false,
        };
        cx.execute(request)
    }
}

impl<'a> Call<'a> {
    /// Runs a nested operation as the same actor. It is authorized and audited separately.
    pub fn call<O: Operation>(self, request: O) -> BoxFuture<'a, Result<O::Output, OpsError>> {
        let nested = Self {
            is_nested: true,
            ..self
        };
        nested.execute(request)
    }

    fn execute<O: Operation>(self, request: O) -> BoxFuture<'a, Result<O::Output, OpsError>> {
        let Self { services, actor, .. } = self;
        Box::pin(async move {
            let mut allowed = actor.require(O::PERMISSION);
            for &effect in O::EFFECTS {
                if allowed.is_ok()
                    && let Err(rejection) = actor.authorize(effect)
                {
                    allowed = match request.has_effect(self, effect).await {
                        Ok(true) => Err(rejection),
                        Ok(false) => Ok(()),
                        Err(error) => Err(error),
                    };
                }
            }

            let mut entry = request.audit(self).await;
            // Some operations write no audit entry because a nested operation writes one. A denied request never
            // reaches that nested operation, so make sure that the attempt is recorded here.
            if allowed.is_err() && O::ROUTE.is_mutating() {
                entry.get_or_insert_default();
            }
            let work: BoxFuture<'_, _> = match allowed {
                Ok(()) => Box::pin(request.run(self)),
                Err(denied) => Box::pin(std::future::ready(Err(denied))),
            };
            let mut result = match entry {
                Some(entry) => services.audit.record(actor, O::NAME, entry, work, O::outcome).await,
                None => work.await,
            };
            // This includes nested operations, because the outer one may rely on the change or have no route.
            if result.is_ok() && O::ROUTE.is_mutating() {
                services.properties.wait_until_applied().await;
            }
            if let Err(OpsError::NodeUnreachable { node, name, .. }) = &mut result {
                *name = NodeNames::read(services, actor).await.display_name(*node);
            }
            result
        })
    }
}

impl Deref for Call<'_> {
    type Target = Services;

    fn deref(&self) -> &Services {
        self.services
    }
}
