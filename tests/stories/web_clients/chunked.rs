//! BOSH requests with chunked transfer encoding.

use std::error::Error;

use http_server::HttpSettings;
use testkit::server::{HOST, Server};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use super::listen;

#[tokio::test]
async fn malformed_chunked_body_is_a_client_error() -> Result<(), Box<dyn Error>> {
    let server = Server::start().await;
    let (address, _) = listen(&server, HttpSettings::default());
    for body in ["FFFFFFFFFFFFFFFFF\r\n", "zz\r\n", "1\r\nabc\r\n"] {
        let mut socket = TcpStream::connect(address).await?;
        let request = format!("POST /http-bind HTTP/1.1\r\nHost: {HOST}\r\nTransfer-Encoding: chunked\r\n\r\n{body}");
        socket.write_all(request.as_bytes()).await?;
        let mut status = String::new();
        BufReader::new(socket).read_line(&mut status).await?;
        assert!(status.starts_with("HTTP/1.1 400 "), "{body:?}: {status}");
    }
    Ok(())
}
