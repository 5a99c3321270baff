//! The control socket, which CLI commands use to reach the server running on the same data directory.
//!
//! It serves the REST API over a Unix socket and authenticates callers by their peer credentials instead of a token.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, sync::Arc, time::Duration};

use api::LocalApi;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use nix::unistd::{Uid, User};
use ops::Actor;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::Semaphore,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Accepts connections from CLI commands.
pub(crate) struct ControlServer {
    listener: UnixListener,
}

/// Maximum number of concurrent connections. Further commands wait to be accepted.
const MAX_CONNECTIONS: usize = 16;

/// Idle timeout between requests. It is generous because an import can take this long to prepare a batch.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

impl ControlServer {
    /// Binds the socket at `path`. The caller holds the data directory lock, so any existing socket is stale and is
    /// removed.
    pub(crate) fn bind(path: &Path) -> io::Result<Self> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        Ok(Self { listener })
    }

    /// Serves commands until `stop` is cancelled, then waits for in-flight requests.
    pub(crate) async fn serve(self, api: LocalApi, stop: CancellationToken) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let connections = TaskTracker::new();
        while let Some(Ok(permit)) = stop.run_until_cancelled(Arc::clone(&permits).acquire_owned()).await {
            let stream = match stop.run_until_cancelled(self.listener.accept()).await {
                None => break,
                Some(Ok((stream, _))) => stream,
                Some(Err(error)) => {
                    tracing::warn!(%error, "failed to accept a control connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let api = api.clone();
            let stop = stop.clone();
            connections.spawn(async move {
                let _permit = permit;
                if let Err(error) = serve_connection(stream, api, &stop).await {
                    tracing::debug!(%error, "control connection failed");
                }
            });
        }
        connections.close();
        connections.wait().await;
    }
}

/// Serves one connection until the command closes it or `stop` is cancelled.
pub(crate) async fn serve_connection(
    stream: UnixStream,
    api: LocalApi,
    stop: &CancellationToken,
) -> Result<(), hyper::Error> {
    let Some(actor) = authenticate(&stream) else {
        return Ok(());
    };
    let api = service_fn(move |request: Request<Incoming>| {
        let api = api.clone();
        let actor = actor.clone();
        async move { Ok::<_, !>(api.respond(actor, request).await) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(stream), api));
    tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    }
}

/// Authenticates the caller by UID. Only root and the user running the server are accepted.
fn authenticate(stream: &UnixStream) -> Option<Actor> {
    let uid = Uid::from_raw(stream.peer_cred().ok()?.uid());
    if !uid.is_root() && uid != Uid::effective() {
        tracing::warn!(%uid, "rejected a control connection from another user");
        return None;
    }
    Some(local_actor(uid))
}

/// Returns the audit log actor for a system user.
pub(crate) fn local_actor(uid: Uid) -> Actor {
    let name = User::from_uid(uid).ok().flatten().map(|user| user.name);
    Actor::Local {
        user: name.unwrap_or_else(|| uid.to_string()),
    }
}
