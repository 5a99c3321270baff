//! REST API client. Converts each operation into an HTTP request according to its route.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context, anyhow};
use api::{LocalApi, Problem};
use bytes::Bytes;
use futures_util::Stream;
use http_body_util::{BodyExt as _, Limited, combinators::UnsyncBoxBody};
use hyper::{
    HeaderMap, Request, Response,
    body::Body,
    client::conn::http1::{self, SendRequest},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use ops::{Actor, Download, JsonOperation, MAX_PAGE_SIZE, Operation, OpsError, Printout, Route, server::ShowServer};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use tokio::net::UnixStream;

use crate::{Failure, Output};

/// Sends a command's requests and prints the results.
pub struct Client {
    connection: Connection,
    /// Selects text or JSON output.
    pub output: Output,
    /// Whether results use the original backend setting names, as scripts that call a deprecated command expect.
    pub uses_original_names: bool,
    /// Deprecation notices already printed. A command may repeat a request, for example to paginate.
    printed_notices: HashSet<String>,
}

/// Transport used to reach the REST API.
pub enum Connection {
    /// The control socket of a running server.
    Server(SendRequest<String>),
    /// A helper process that accesses the database directly while the server is stopped.
    Process(SendRequest<String>),
    /// An in-process API that accesses the database directly, as the given actor.
    Database(LocalApi, Actor),
}

type BodyError = Box<dyn std::error::Error + Send + Sync>;
type ResponseBody = UnsyncBoxBody<Bytes, BodyError>;

/// Timeout for requests to a running server. The server still completes a change after the client times out.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Response size limit, several times the size of a full page of exported accounts.
const MAX_RESPONSE_BYTES: usize = 80 * 1024 * 1024;

impl Connection {
    /// Connects to the control socket, or returns `None` if no server is listening.
    pub async fn to_server(socket: &std::path::Path) -> Option<Self> {
        let stream = UnixStream::connect(socket).await.ok()?;
        Self::handshake(stream).await.ok().map(Self::Server)
    }

    /// Performs the HTTP/1 handshake and spawns the connection driver.
    ///
    /// # Errors
    /// Fails if the connection breaks during the handshake.
    pub async fn handshake(stream: UnixStream) -> hyper::Result<SendRequest<String>> {
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The task's result can be ignored, because connection errors also fail the request.
        tokio::spawn(connection);
        Ok(requests)
    }
}

impl Client {
    /// Creates a client that uses an established connection.
    #[must_use]
    pub fn new(connection: Connection, output: Output) -> Self {
        Self {
            connection,
            output,
            uses_original_names: false,
            printed_notices: HashSet::new(),
        }
    }

    /// Fails unless a server is running on the data directory. Used by commands that need live state, such as sessions
    /// or logs.
    pub(crate) fn require_running(&self) -> Result<(), Failure> {
        match self.connection {
            Connection::Server(_) => Ok(()),
            _ => Err(Failure::Operation(OpsError::NotRunning.to_string())),
        }
    }

    /// Runs an operation.
    ///
    /// # Errors
    /// Fails if the server rejects the request or does not respond.
    pub async fn call<O: JsonOperation>(&mut self, request: &O) -> Result<O::Output, Failure> {
        Ok(self.try_call(request).await??)
    }

    /// Runs an operation, returning a rejection by the server as the inner error.
    ///
    /// # Errors
    /// Fails if the server does not respond.
    pub async fn try_call<O: JsonOperation>(&mut self, request: &O) -> Result<Result<O::Output, Problem>, Failure> {
        match self.send(O::ROUTE, &json!(request)).await? {
            Ok(result) => deserialize(result).map(Ok),
            Err(problem) => Ok(Err(problem)),
        }
    }

    /// Runs an operation and prints the result, using `describe` for text output.
    pub(crate) async fn print<O: JsonOperation, P: Into<Printout>>(
        &mut self,
        request: &O,
        describe: impl FnOnce(&O::Output) -> P,
    ) -> Result<(), Failure> {
        let result = self.call(request).await?;
        self.output.print(&result, describe(&result))
    }

    /// Runs an operation. If the result is paginated, fetches and merges pages until it has `max_entries` entries.
    pub(crate) async fn call_paginated<O: JsonOperation>(
        &mut self,
        request: &O,
        max_entries: usize,
    ) -> Result<O::Output, Failure> {
        deserialize(self.fetch_pages(O::ROUTE, json!(request), max_entries).await?)
    }

    /// Like [`Client::call_paginated`], but fetches every page.
    pub(crate) async fn call_all_pages<O: JsonOperation>(&mut self, request: &O) -> Result<O::Output, Failure> {
        self.call_paginated(request, usize::MAX).await
    }

    async fn fetch_pages(&mut self, route: Route, mut fields: Value, max_entries: usize) -> Result<Value, Failure> {
        if let Some(limit) = fields.get_mut("limit") {
            *limit = max_entries.clamp(1, MAX_PAGE_SIZE as usize).into();
        }

        let mut merged = self.send(route, &fields).await??;
        while let Some(next) = merged
            .get("next")
            .filter(|next| !next.is_null() && entry_count(&merged) < max_entries)
        {
            // Paginated routes with a body are searches, which page backward in time.
            let cursor = if route.body.is_some() { "before" } else { "after" };
            match fields.get_mut("body") {
                Some(body) => body[cursor] = next.clone(),
                None => fields[cursor] = next.clone(),
            }
            let mut page = self.send(route, &fields).await??;
            for (name, value) in page.as_object_mut().into_iter().flatten() {
                match (&mut merged[name], value.take()) {
                    (Value::Array(list), Value::Array(more)) => list.extend(more),
                    (field, value) => *field = value,
                }
            }
        }

        let lists = merged.as_object_mut().into_iter().flat_map(Map::values_mut);
        lists
            .filter_map(Value::as_array_mut)
            .for_each(|list| list.truncate(max_entries));
        Ok(merged)
    }

    /// Runs an operation and streams its result, which may be too large to buffer.
    pub(crate) async fn download<O: Operation<Output = Download> + Serialize>(
        &mut self,
        request: &O,
    ) -> Result<impl Stream<Item = Result<Bytes, BodyError>> + use<O>, Failure> {
        let response = self.exchange(http_request(O::ROUTE, &json!(request))?).await?;
        if !response.status().is_success() {
            return Err(deserialize::<Problem>(read_body(response).await?)?.into());
        }
        Ok(response.into_body().into_data_stream())
    }

    /// Returns the domains of all hosts, starting with the default host.
    ///
    /// # Errors
    /// Fails if the server does not respond or cannot read the database.
    pub async fn hosts(&mut self) -> Result<Vec<String>, Failure> {
        let server = self.call(&ShowServer {}).await?;
        if server.hosts.is_empty()
            && let Some(reason) = server.database_problem()
        {
            return Err(Failure::Operation(format!(
                "failed to list the hosts: database: {reason}"
            )));
        }
        Ok(server.hosts)
    }

    /// Returns `chosen`, defaulting to all hosts.
    pub(crate) async fn host_or_all(&mut self, chosen: Option<String>) -> Result<Vec<String>, Failure> {
        match chosen {
            Some(host) => Ok(vec![host]),
            None => self.hosts().await,
        }
    }

    /// Returns `chosen`, defaulting to the first host.
    pub(crate) async fn host_or_first(&mut self, chosen: Option<String>) -> Result<String, Failure> {
        Ok(self.host_or_all(chosen).await?.into_iter().next().unwrap_or_default())
    }

    /// Returns `chosen`, defaulting to the only host. Returns `None` if that would be ambiguous.
    pub(crate) async fn host_or_only(&mut self, chosen: Option<String>) -> Result<Option<String>, Failure> {
        let mut hosts = self.host_or_all(chosen).await?;
        Ok(if hosts.len() == 1 { hosts.pop() } else { None })
    }

    /// Sends a request and parses the JSON response. An empty body becomes `null`.
    async fn send(&mut self, route: Route, fields: &Value) -> Result<Result<Value, Problem>, Failure> {
        let timeout = match self.connection {
            Connection::Server(_) => RESPONSE_TIMEOUT,
            // Timing out would exit this process and abort the work.
            _ => Duration::MAX,
        };
        let timed_out = |_| Failure::Operation(format!("the server did not respond within {} s", timeout.as_secs()));
        let response = async {
            let response = self.exchange(http_request(route, fields)?).await?;
            self.print_deprecation_notices(response.headers());
            match response.status().is_success() {
                true => read_body(response).await.map(Ok),
                false => deserialize(read_body(response).await?).map(Err),
            }
        };
        let mut result: Result<Result<Value, Problem>, Failure> =
            tokio::time::timeout(timeout, response).await.map_err(timed_out)?;
        if self.uses_original_names
            && let Ok(Ok(value)) = &mut result
        {
            api::restore_setting_names(route, value);
        }
        result
    }

    fn print_deprecation_notices(&mut self, headers: &HeaderMap) {
        for header in headers.get_all(api::DEPRECATION_NOTICE) {
            if let Ok(notice) = header.to_str()
                && self.printed_notices.insert(notice.to_owned())
            {
                eprintln!("hearth: {notice}");
            }
        }
    }

    /// Sends a raw HTTP request over the connection.
    async fn exchange(&mut self, request: Request<String>) -> Result<Response<ResponseBody>, Failure> {
        match &mut self.connection {
            Connection::Server(server) | Connection::Process(server) => {
                let sent = match server.ready().await {
                    Ok(()) => server.send_request(request).await,
                    Err(error) => Err(error),
                };
                let no_response = |error| {
                    Failure::Operation(format!(
                        "the running server did not respond; it may be shutting down or running a different \
                         version ({error})"
                    ))
                };
                Ok(sent.map_err(no_response)?.map(boxed))
            }
            Connection::Database(api, actor) => Ok(api.respond(actor.clone(), request).await.map(boxed)),
        }
    }
}

/// Builds the HTTP request, placing each field in the path, query or body as the route specifies.
fn http_request(route: Route, fields: &Value) -> Result<Request<String>, Failure> {
    let Some(path) = api::expand_path(route.path, fields) else {
        // Usually caused by an unset shell variable.
        let message = "an argument is empty: expected a name or JID";
        return Err(Failure::Usage(message.to_owned()));
    };

    let others = fields.as_object().into_iter().flatten();
    let others = others.filter(|(name, _)| route.path_fields().all(|field| field != *name));
    let (body, query): (Vec<_>, Vec<_>) = others.partition(|(name, _)| route.is_body_field(name));
    let body = match fields.get("body") {
        Some(whole) => whole.to_string(),
        None if route.body.is_none() => String::new(),
        None => Value::from_iter(body.into_iter().map(|(name, value)| (name, value.clone()))).to_string(),
    };

    let request = Request::builder()
        .method(route.method.name())
        .uri(path + &api::encode_query(query.into_iter()))
        .header(HOST, "localhost")
        .header(CONTENT_TYPE, "application/json");
    Ok(request.body(body).context("failed to build the request")?)
}

/// Returns the length of the longest list in a result.
fn entry_count(result: &Value) -> usize {
    let lists = result
        .as_object()
        .into_iter()
        .flat_map(Map::values)
        .filter_map(Value::as_array);
    lists.map(Vec::len).max().unwrap_or(0)
}

fn boxed<B>(body: B) -> ResponseBody
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError>,
{
    body.map_err(Into::into).boxed_unsync()
}

async fn read_body(response: Response<ResponseBody>) -> Result<Value, Failure> {
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| anyhow!(error).context("the response is incomplete or too large"))?;
    match &body.to_bytes()[..] {
        [] => Ok(Value::Null),
        json => serde_json::from_slice(json).map_err(version_mismatch),
    }
}

fn deserialize<T: DeserializeOwned>(json: Value) -> Result<T, Failure> {
    serde_json::from_value(json).map_err(version_mismatch)
}

fn version_mismatch<E>(_: E) -> Failure {
    let message = "the server is running a different version: use the matching `hearth` binary";
    Failure::Operation(message.to_owned())
}
