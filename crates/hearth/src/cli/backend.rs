//! The REST API for commands: of the running server, or in this process over the database if no server runs.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, anyhow, bail};
use api::{LocalApi, Problem, Server};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited, combinators::UnsyncBoxBody};
use hyper::{
    Method, Request, Response,
    body::Body,
    client::conn::http1::{self, SendRequest},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use nix::unistd::Uid;
use ops::{Actor, NoCluster, NoComponents, NoRemoteServers, NoRooms, NoSessions, OpsError};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use storage::Storage;
use tokio::net::UnixStream;
use tokio_util::task::TaskTracker;

use super::{Failure, Output, owner_process::OwnerProcess};
use crate::{
    backup::LocalFiles,
    certificates::{CertificateManager, Origins},
    check,
    config::{Config, Configuration, absolute, mask_url},
    console::NoServer,
    control::local,
    data_dir::{DataDir, DataDirLock},
    links::{Links, WebAddresses},
    properties,
    secret_key::KeyFile,
    wiring,
};

/// A request to the REST API.
pub(crate) struct ApiRequest {
    method: Method,
    url: String,
    /// Whether a part of the path is empty. It comes from an argument, often a shell variable that is not set.
    has_empty_argument: bool,
    body: Value,
}

/// Sends the requests of a command to the REST API.
pub(crate) enum AdminBackend {
    /// Through the control socket.
    Running(SendRequest<String>),
    /// Through a process that works on the database as the owner of the data directory.
    Owner(SendRequest<String>, OwnerProcess),
    /// On the database directly. The lock prevents a server from starting meanwhile.
    Database {
        api: LocalApi,
        storage: Storage,
        actor: Actor,
        _lock: DataDirLock,
    },
}

/// The body of a response, from either backend.
type ResponseBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// Timeout for a starting server until it listens on its control socket.
const TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a request to the running server, which completes a change even after that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of a response: several times a page of accounts with their keys.
const RESPONSE_BYTES_MAX: usize = 80 * 1024 * 1024;
/// Entries on a page of a list, the most that the API allows.
pub(super) const PAGE_ENTRIES: usize = 499;

impl ApiRequest {
    fn new(method: Method, path: &[&str], body: Value) -> Self {
        Self {
            method,
            url: api::path_of(path),
            has_empty_argument: path.contains(&""),
            body,
        }
    }

    /// Adds the query.
    pub(crate) fn with_query(mut self, fields: &[(&str, &str)]) -> Self {
        self.url += &api::query_of(fields);
        self
    }
}

impl AdminBackend {
    /// Connects to the running server, or opens the database if none runs.
    pub(crate) async fn find(configuration: &Configuration) -> anyhow::Result<Self> {
        let config = &configuration.config;
        let data_dir = DataDir::new(&config.data_dir);
        if config.database.missing_file().is_some() && data_dir.holder().is_none() {
            bail!(no_database(config));
        }
        data_dir.create()?;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            if data_dir.other_owner().is_some() {
                if data_dir.holder().is_none() {
                    let (process, stream) = OwnerProcess::start().await?;
                    return Ok(Self::Owner(handshake(stream).await?, process));
                }
            } else if let Some(lock) = data_dir.lock_for_command()? {
                return Self::database(configuration, lock).await;
            }
            if let Some(running) = Self::connect(&data_dir.control_socket()).await {
                return Ok(running);
            }
            if tokio::time::Instant::now() >= deadline {
                let holder = data_dir.holder().unwrap_or_default();
                bail!("a server holds the data directory, but does not answer: {holder}");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Connects to the control socket; `None` if no server listens.
    pub(crate) async fn connect(socket: &Path) -> Option<Self> {
        let stream = UnixStream::connect(socket).await.ok()?;
        handshake(stream).await.ok().map(Self::Running)
    }

    async fn database(configuration: &Configuration, lock: DataDirLock) -> anyhow::Result<Self> {
        let config = &configuration.config;
        let options = wiring::storage_options(config);
        // Only the server creates a database: this command may have been started with the wrong settings.
        if config.database.missing_file().is_some()
            || check::opened(config, Storage::inspect(&options).await).await?.found == 0
        {
            bail!(no_database(config));
        }
        let storage = check::opened(config, Storage::open(&options).await).await?;
        let hosts = storage.hosts().seed(&config.domains).await?;
        let domains = wiring::enabled_domains(&hosts);
        let key = KeyFile::new(config);
        let sealing = wiring::sealing(&storage, &key);
        let (properties, _) = wiring::properties(configuration, &storage, &sealing);
        let settings = properties::settings(&properties.effective_values().await?);
        let certificates = CertificateManager::new(Origins::of(configuration), domains, None);
        let web_addresses = WebAddresses {
            plain: &config.http.listen,
            encrypted: &config.http.tls_listen,
        };
        let links = Links::new(config, &web_addresses, &storage, &sealing, &certificates);
        links.configure(&settings);
        let authenticator = wiring::authenticator(&storage, &settings, None).await?;
        let directories = wiring::directories(&authenticator, &certificates, &settings);
        let services = wiring::services(wiring::ServiceParts {
            storage: &storage,
            properties: &properties,
            authenticator: &authenticator,
            directories: &directories,
            router: None,
            live: Arc::new(NoSessions),
            cluster: Arc::new(NoCluster),
            components: Arc::new(NoComponents),
            remote_servers: Arc::new(NoRemoteServers),
            rooms: Arc::new(NoRooms(settings.muc.subdomain.clone())),
            server: Arc::new(NoServer),
            certificates: &certificates,
            answers_challenges: !configuration.config.acme.listen.is_empty(),
            sealing: &sealing,
            links: &links,
            server_files: Arc::new(LocalFiles::new(config, &key)),
            console_settings: &Arc::default(),
            config,
        });
        // No client disconnects here: this process waits for each response.
        let changes = TaskTracker::new();
        let api = LocalApi::new(services, &changes);
        Ok(Self::Database {
            api,
            storage,
            actor: local(Uid::effective()),
            _lock: lock,
        })
    }

    /// Fails if no server runs on the data directory. Without one, there are no sessions and no log.
    pub(crate) fn require_running(&self) -> Result<(), Failure> {
        match self {
            Self::Running(_) => Ok(()),
            Self::Owner(..) | Self::Database { .. } => Err(Failure::Operation(OpsError::NoServer.to_string())),
        }
    }

    /// Sends a request. A response without content is null.
    pub(crate) async fn send<T: DeserializeOwned>(&mut self, request: ApiRequest) -> Result<T, Failure> {
        let response = self.try_send(request).await?;
        response.map_err(|problem| Failure::Operation(problem.detail))
    }

    /// Sends a request. If the server refuses it, returns the reason.
    pub(crate) async fn try_send<T: DeserializeOwned>(
        &mut self,
        request: ApiRequest,
    ) -> Result<Result<T, Problem>, Failure> {
        if request.has_empty_argument {
            let why = "an argument is empty: this command needs a name or an address there";
            return Err(Failure::Usage(why.to_owned()));
        }
        let timeout = match self {
            Self::Running(_) => RESPONSE_TIMEOUT,
            // The work would end with this process.
            Self::Owner(..) | Self::Database { .. } => Duration::MAX,
        };
        let too_late = |_| Failure::Operation(format!("the server took longer than {} s", timeout.as_secs()));
        let response = async { read_body(self.exchange(request).await?).await };
        let (is_success, body) = tokio::time::timeout(timeout, response).await.map_err(too_late)??;
        read_response(is_success, &body)
    }

    /// Sends a request whose response is too long for the memory. Returns its body.
    pub(crate) async fn download(&mut self, request: ApiRequest) -> Result<ResponseBody, Failure> {
        let response = self.exchange(request).await?;
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        let (is_success, body) = read_body(response).await?;
        match read_response::<Value>(is_success, &body)? {
            Err(problem) => Err(Failure::Operation(problem.detail)),
            Ok(_) => Err(Failure::Operation("the server sent no data".to_owned())),
        }
    }

    /// Sends a request, and prints the response: JSON, or this text about it.
    pub(crate) async fn print<T: DeserializeOwned + Serialize>(
        &mut self,
        request: ApiRequest,
        output: Output,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        output.one(&self.send(request).await?, text);
        Ok(())
    }

    /// Reads a list with all its pages, but not more than `most` entries. `split` takes the entries and `next` from a
    /// page.
    pub(crate) async fn list<P: DeserializeOwned, T>(
        &mut self,
        path: &[&str],
        query: &[(&str, &str)],
        most: usize,
        split: impl Fn(P) -> (Vec<T>, Option<String>),
    ) -> Result<Vec<T>, Failure> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next.take_if(|_| all.len() < most) {
            let (entries, following) = split(self.send(page(path, query, &after)).await?);
            all.extend(entries);
            next = following;
        }
        all.truncate(most);
        Ok(all)
    }

    /// Reads the results of a search with all its pages, but not more than `most` entries. `split` takes the entries
    /// and `next` from a page. The audit log records each page.
    pub(crate) async fn search<P: DeserializeOwned, T>(
        &mut self,
        path: &[&str],
        mut search: Value,
        most: usize,
        split: impl Fn(P) -> (Vec<T>, Option<String>),
    ) -> Result<Vec<T>, Failure> {
        let mut found = Vec::new();
        loop {
            let (entries, next) = split(self.send(post(path, search.clone())).await?);
            found.extend(entries);
            if next.is_none() || found.len() >= most {
                found.truncate(most);
                return Ok(found);
            }
            search["before"] = Value::from(next);
        }
    }

    /// Domains of all hosts, the default host first.
    pub(crate) async fn hosts(&mut self) -> Result<Vec<String>, Failure> {
        let server: Server = self.send(get(&["server"])).await?;
        Ok(server.hosts)
    }

    /// Domain of the host, if there is only one.
    pub(crate) async fn only_host(&mut self) -> Result<Option<String>, Failure> {
        let mut hosts = self.hosts().await?;
        Ok(hosts.pop().filter(|_| hosts.is_empty()))
    }

    /// Closes the backend. All changes are then on disk.
    pub(crate) async fn close(self) -> anyhow::Result<()> {
        match self {
            Self::Running(_) => Ok(()),
            Self::Owner(requests, process) => {
                drop(requests);
                process.wait().await
            }
            Self::Database { storage, .. } => storage.close().await.context("the database did not close cleanly"),
        }
    }

    /// Sends a request, and returns the response.
    async fn exchange(&mut self, request: ApiRequest) -> Result<Response<ResponseBody>, Failure> {
        let content = match request.body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let request = Request::builder()
            .method(request.method)
            .uri(request.url)
            .header(HOST, "localhost")
            .header(CONTENT_TYPE, "application/json")
            .body(content)
            .context("this request cannot be sent")?;
        match self {
            Self::Running(server) | Self::Owner(server, _) => {
                let sent = match server.ready().await {
                    Ok(()) => server.send_request(request).await,
                    Err(error) => Err(error),
                };
                let no_answer = |error| {
                    Failure::Operation(format!(
                        "the running server did not answer; is it stopping, or of another version? ({error})"
                    ))
                };
                Ok(sent.map_err(no_answer)?.map(boxed))
            }
            Self::Database { api, actor, .. } => Ok(api.respond(actor.clone(), request).await.map(boxed)),
        }
    }
}

/// Starts HTTP on a connection.
async fn handshake(stream: UnixStream) -> hyper::Result<SendRequest<String>> {
    let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // An error of the connection is also an error of the request.
    tokio::spawn(connection);
    Ok(requests)
}

fn boxed<B>(body: B) -> ResponseBody
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    body.map_err(Into::into).boxed_unsync()
}

/// Reads a response: whether it reports success, and its body.
async fn read_body(response: Response<ResponseBody>) -> Result<(bool, Bytes), Failure> {
    let is_success = response.status().is_success();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| anyhow!(error).context("the response is incomplete or too long"))?;
    Ok((is_success, body.to_bytes()))
}

/// A request for a resource.
pub(crate) fn get(path: &[&str]) -> ApiRequest {
    ApiRequest::new(Method::GET, path, Value::Null)
}

/// A request that creates or starts something.
pub(crate) fn post(path: &[&str], body: Value) -> ApiRequest {
    ApiRequest::new(Method::POST, path, body)
}

/// A request that sets something.
pub(crate) fn put(path: &[&str], body: Value) -> ApiRequest {
    ApiRequest::new(Method::PUT, path, body)
}

/// A request that deletes something.
pub(crate) fn delete(path: &[&str]) -> ApiRequest {
    ApiRequest::new(Method::DELETE, path, Value::Null)
}

/// A request for the page of a list that begins after `after`.
pub(crate) fn page(path: &[&str], query: &[(&str, &str)], after: &str) -> ApiRequest {
    let limit = PAGE_ENTRIES.to_string();
    let mut query = query.to_vec();
    query.push(("limit", &limit));
    if !after.is_empty() {
        query.push(("after", after));
    }
    get(path).with_query(&query)
}

/// Explains why a command has no database to work on, and what to do.
fn no_database(config: &Config) -> String {
    let database = match config.database.missing_file() {
        Some(path) => absolute(path).display().to_string(),
        None => mask_url(&config.database.url),
    };
    format!(
        "no server has run with the database {database} yet: start one with `hearth run`, or name the configuration \
         file of your server with --config FILE, or its data directory with --data-dir DIRECTORY"
    )
}

/// Reads the body of a response.
fn read_response<T: DeserializeOwned>(is_success: bool, body: &[u8]) -> Result<Result<T, Problem>, Failure> {
    let other_version = |_| {
        let why = "the running server has another version: use the `hearth` program of that version";
        Failure::Operation(why.to_owned())
    };
    if !is_success {
        return serde_json::from_slice(body).map(Err).map_err(other_version);
    }
    let body: &[u8] = if body.is_empty() { b"null" } else { body };
    serde_json::from_slice(body).map(Ok).map_err(other_version)
}
