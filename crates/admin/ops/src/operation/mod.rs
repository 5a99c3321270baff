//! What an operation is, and the one function that runs it.
//!
//! | to find | look in |
//! |---|---|
//! | [`Operation`], and [`Services::call`] | here |
//! | method and path in the REST API | `route` |
//! | the command of an operation, and what it prints | `command` |
//! | pages of lists; IDs and times in requests | `page`, `fields` |

mod command;
mod fields;
mod page;
mod route;

use std::ops::Deref;

use futures_util::{future::BoxFuture, stream::BoxStream};
use serde::{Serialize, de::DeserializeOwned};
use utoipa::ToSchema;

pub use command::{Command, Printout, csv_line, one_line, or_dash, parse_time, time_text, yes_or_no};
pub(crate) use fields::micros;
pub use fields::{time, timestamp};
pub use page::{PAGE_MAX, Page, cut_page};
pub use route::{Body, Method, Route, Success};

use crate::{Actor, Effect, Needs, OpsError, Services, audit::Entry, cluster::NodeNames};

/// The names that a file with operations needs.
pub mod prelude {
    pub use std::sync::Arc;

    pub use base::aliases::NameKind;
    pub use base::jobs::{Done, HOUR, Job, MINUTE};
    pub use clap::{Args, ValueEnum};
    pub use i18n::{StaticText, Text, Translatable, counted, text};
    pub use jiff::Timestamp;
    pub use serde::{Deserialize, Serialize};
    pub use utoipa::ToSchema;

    pub(crate) use super::fields::{in_future, read_time};
    pub use super::{
        Call, Command, Download, Operation, Page, Printout, Route, Table, cut_page,
        fields::{parse_id, time},
        or_dash, time_text, yes_or_no,
    };
    pub use crate::{Actor, Effect, Needs, OpsError, Services, audit::Entry};
}

/// Something that an administrator can do. The type is the request.
///
/// The comments of the type and of its fields are the texts in the OpenAPI description and in the help of the command.
/// So the first one is an imperative: "Destroy a room."
// Not `#[async_trait]`: with its bounds on lifetimes, the compiler proves for each operation again that all services are
// `Sync`. That takes minutes.
pub trait Operation: Sized + Send + Sync + 'static {
    /// Name in the audit log, such as `room.destroy`.
    const NAME: &str;
    /// Method and path in the REST API. By default, only the console and chat commands have the operation.
    const ROUTE: Route = Route::NONE;
    /// The role that the actor needs. `run` checks what depends on the request, such as the host.
    const NEEDS: Needs;
    /// Every effect that a request can have. Operations that this one calls are authorised separately.
    const EFFECTS: &[Effect];
    /// The result.
    type Output: Send;

    /// The entry in the audit log, which is written before `run`. By default, every route but `GET` gets an empty one.
    ///
    /// The role is not checked yet. So this must change nothing.
    fn audit(&self, _cx: Call<'_>) -> impl Future<Output = Option<Entry>> + Send {
        std::future::ready(Self::ROUTE.is_change().then(Entry::default))
    }

    /// Whether this request has `effect`, which is one of [`Self::EFFECTS`]. By default, it has all of them.
    ///
    /// Only asked if the actor has the role but may not cause the effect. It must change nothing.
    ///
    /// # Errors
    /// If a lookup fails. The request is then refused.
    fn has_effect(&self, _cx: Call<'_>, _effect: Effect) -> impl Future<Output = Result<bool, OpsError>> + Send {
        std::future::ready(Ok(true))
    }

    /// Does the work. Only [`Services::call`] can call it, because nobody else has a [`Call`].
    ///
    /// # Errors
    /// If the request is refused, or the database fails.
    fn run(self, cx: Call<'_>) -> impl Future<Output = Result<Self::Output, OpsError>> + Send;

    /// The outcome in the audit log.
    fn outcome(_output: &Self::Output) -> String {
        "done".to_owned()
    }
}

/// An operation whose request and result are JSON, as the REST API needs it.
pub trait JsonOperation:
    Operation<Output: Serialize + DeserializeOwned + ToSchema> + Serialize + DeserializeOwned + ToSchema
{
}

impl<O> JsonOperation for O where
    O: Operation<Output: Serialize + DeserializeOwned + ToSchema> + Serialize + DeserializeOwned + ToSchema
{
}

/// A result that is too long for the memory. Without its end, it is not complete.
pub type Download = BoxStream<'static, Result<Vec<u8>, OpsError>>;

/// A reader of the table of operations: the REST API, or the command line. [`declare`](crate::declare) shows it this
/// crate's operations that have a route.
pub trait Table {
    /// An operation without a command of its own.
    fn add<O: JsonOperation>(&mut self);

    /// An operation with a command.
    fn add_with_command<O: JsonOperation + Command>(&mut self) {
        self.add::<O>();
    }

    /// An operation whose result is a file of this media type.
    fn add_download<O>(&mut self, media_type: &'static str)
    where
        O: Operation<Output = Download> + DeserializeOwned + ToSchema;
}

/// The context of a running operation: who asks, and all [`Services`].
#[derive(Clone, Copy)]
pub struct Call<'a> {
    services: &'a Services,
    /// The person or program that has sent the request.
    pub actor: &'a Actor,
    /// Whether another operation made the request, and was itself authorised.
    pub(crate) is_nested: bool,
}

impl Services {
    /// Runs an operation: writes its entry in the audit log, checks role and effects, and does the work.
    ///
    /// # Errors
    /// If the actor lacks permission, the operation refuses the request, or the database fails.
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
    /// Runs another operation for the same actor, with its own authorisation and its own entry in the audit log.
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
            let mut allowed = actor.require(O::NEEDS);
            for &effect in O::EFFECTS {
                if allowed.is_ok()
                    && let Err(refusal) = actor.authorize(effect)
                {
                    allowed = match request.has_effect(self, effect).await {
                        Ok(true) => Err(refusal),
                        Ok(false) => Ok(()),
                        Err(error) => Err(error),
                    };
                }
            }

            let mut entry = request.audit(self).await;
            // An operation may leave its entry to another one that it calls. A refusal comes before that.
            if allowed.is_err() && O::ROUTE.is_change() {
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
            if let Err(OpsError::NoAnswer { node, name, .. }) = &mut result {
                *name = NodeNames::read(services, actor).await.of(*node);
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
