//! Stages: the extension point for everything that inspects, changes, records or stops a stanza.
//!
//! The router defines the [`PipelinePoint`]s on a stanza's path and runs each point's stages in list order. The
//! server's stage list is in `extensions/im/src/stages/mod.rs`.
//!
//! A stage is a synchronous function, so running it does not allocate. One that needs I/O for a particular stanza
//! returns [`Verdict::wait`], and the next stage runs only after that future has completed.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::StanzaError;

use crate::{Account, FilterResult, Router, RoutingState, database_stanza_error};

/// A handler attached to a point in the routing pipeline.
pub struct Stage {
    point: PipelinePoint,
    handler: Box<dyn Handler>,
}

/// The points in the routing pipeline, in the order in which a stanza reaches them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PipelinePoint {
    /// A local client has sent the stanza. [`RoutingState::sender_session`] is set, and the account's profile (its
    /// roster, blocklist and preferences) is loaded.
    FromClient,
    /// A remote server or a component has sent the stanza.
    FromServer,
    /// A stanza of any origin is about to be passed to the service of its recipient's domain.
    Dispatch,
    /// The stanza is addressed to a local account. From here on, [`RoutingState::recipient`] is set if the account
    /// exists. A stage must not reveal to the sender whether it does.
    ToAccount,
    /// A message has passed [`PipelinePoint::ToAccount`].
    Message,
    /// Available, unavailable or error presence has passed [`PipelinePoint::ToAccount`] on a node with the recipient's
    /// sessions.
    Presence,
    /// A subscription stanza or a probe has passed [`PipelinePoint::ToAccount`].
    Subscription,
    /// An IQ for a client's full JID has passed [`PipelinePoint::ToAccount`].
    ClientIq,
    /// A message is within its recipient's quota, and is about to be delivered or stored.
    Deliver,
    /// A stanza that passed [`PipelinePoint::FromClient`] has been routed, successfully or not. Delivery may have taken
    /// the contents of [`RoutingState::stanza`].
    Routed,
}

const POINT_COUNT: usize = PipelinePoint::Routed as usize + 1;

/// A stage's decision about a stanza.
#[must_use]
pub enum Verdict<'a> {
    /// The stanza proceeds to the next stage.
    Continue,
    /// The stage has handled or dropped the stanza. Its sender gets no error.
    Stop,
    /// The stanza is rejected with this error.
    Reject(StanzaError),
    /// The decision needs I/O. The future resolves to whether the stanza proceeds.
    Wait(BoxFuture<'a, Result<bool, StanzaError>>),
}

impl Stage {
    /// Creates a stage from a stateless function.
    #[must_use]
    pub fn new<F>(point: PipelinePoint, function: F) -> Self
    where
        F: for<'a, 'f> Fn(&'a Arc<Router>, &'a mut RoutingState<'f>) -> Verdict<'a> + Send + Sync + 'static,
    {
        Self {
            point,
            handler: Box::new(Function(function)),
        }
    }

    /// Creates a stage that calls a method on `component`.
    #[must_use]
    pub fn from_method<T, F>(point: PipelinePoint, component: &Arc<T>, method: F) -> Self
    where
        T: Send + Sync + 'static,
        F: for<'a, 'f> Fn(&'a T, &'a Arc<Router>, &'a mut RoutingState<'f>) -> Verdict<'a> + Send + Sync + 'static,
    {
        let component = Arc::clone(component);
        Self {
            point,
            handler: Box::new(Method { component, method }),
        }
    }
}

impl<'a> Verdict<'a> {
    /// Defers the decision to a future that resolves to whether the stanza proceeds. This allocates.
    pub fn wait(decision: impl Future<Output = Result<bool, StanzaError>> + Send + 'a) -> Self {
        Self::Wait(Box::pin(decision))
    }

    /// Returns whether the stanza proceeds.
    pub(crate) async fn resolve(self) -> Result<bool, StanzaError> {
        match self {
            Self::Continue => Ok(true),
            Self::Stop => Ok(false),
            Self::Reject(error) => Err(error),
            Self::Wait(decision) => decision.await,
        }
    }
}

impl From<Result<bool, StanzaError>> for Verdict<'_> {
    fn from(proceeds: Result<bool, StanzaError>) -> Self {
        match proceeds {
            Ok(true) => Self::Continue,
            Ok(false) => Self::Stop,
            Err(error) => Self::Reject(error),
        }
    }
}

impl From<Result<(), StanzaError>> for Verdict<'_> {
    fn from(outcome: Result<(), StanzaError>) -> Self {
        match outcome {
            Ok(()) => Self::Continue,
            Err(error) => Self::Reject(error),
        }
    }
}

impl From<FilterResult> for Verdict<'_> {
    fn from(result: FilterResult) -> Self {
        match result {
            FilterResult::Continue => Self::Continue,
            FilterResult::Drop => Self::Stop,
            FilterResult::Reject(error) => Self::Reject(error),
        }
    }
}

/// The list of stages, indexed by point.
pub(crate) struct Pipeline([Vec<Stage>; POINT_COUNT]);

impl Pipeline {
    pub(crate) fn new(stages: Vec<Stage>) -> Self {
        let mut by_point: [Vec<Stage>; POINT_COUNT] = Default::default();
        for stage in stages {
            let index = stage.point as usize;
            by_point[index].push(stage);
        }
        Self(by_point)
    }
}

impl Router {
    /// Runs the stages of one point. Returns whether the stanza proceeds.
    pub(crate) async fn run_stages(
        self: &Arc<Self>,
        point: PipelinePoint,
        flow: &mut RoutingState<'_>,
    ) -> Result<bool, StanzaError> {
        for stage in &self.pipeline.0[point as usize] {
            let decision = match stage.handler.run(self, flow) {
                Verdict::Continue => continue,
                Verdict::Stop => return Ok(false),
                Verdict::Reject(error) => return Err(error),
                Verdict::Wait(decision) => decision,
            };
            if !decision.await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Loads the recipient's profile and runs the stages of [`PipelinePoint::ToAccount`]. Returns whether the stanza
    /// proceeds.
    ///
    /// # Errors
    ///
    /// Fails if the database is unavailable or a stage rejects the stanza.
    pub async fn run_recipient_stages(
        self: &Arc<Self>,
        flow: &mut RoutingState<'_>,
        account: &Arc<Account>,
    ) -> Result<bool, StanzaError> {
        // Room presence from a peer is handled on its link, which must not wait for a reload.
        let accepts_stale =
            flow.local_only && account.loaded_profile().is_some() && crate::presence::is_from_room(&flow.stanza);
        if !accepts_stale && let Err(error) = account.profile(self.storage()).await {
            return Err(database_stanza_error("loading an account", &error));
        }
        flow.recipient = Some(account.clone());
        self.run_stages(PipelinePoint::ToAccount, flow).await
    }
}

trait Handler: Send + Sync {
    fn run<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a>;
}

struct Function<F>(F);

impl<F> Handler for Function<F>
where
    F: for<'a, 'f> Fn(&'a Arc<Router>, &'a mut RoutingState<'f>) -> Verdict<'a> + Send + Sync,
{
    fn run<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        (self.0)(router, flow)
    }
}

struct Method<T, F> {
    component: Arc<T>,
    method: F,
}

impl<T, F> Handler for Method<T, F>
where
    T: Send + Sync + 'static,
    F: for<'a, 'f> Fn(&'a T, &'a Arc<Router>, &'a mut RoutingState<'f>) -> Verdict<'a> + Send + Sync,
{
    fn run<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        (self.method)(&self.component, router, flow)
    }
}
