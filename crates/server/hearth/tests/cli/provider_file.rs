//! Tests for the provider file that providers.xmpp.net reads.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use serde_json::{Value, json};

use crate::home::{Home, Server};

/// Fetches the provider file for `host` and returns the response headers and JSON body.
fn get(server: &Server<'_>, host: &str) -> (String, Value) {
    let mut stream = TcpStream::connect(server.address("http")).unwrap();
    let request =
        format!("GET /.well-known/xmpp-provider-v2.json HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), serde_json::from_str(body).unwrap_or_default())
}

fn limits(file: &Value) -> Value {
    json!([
        file["maximumHttpFileUploadTotalSize"],
        file["maximumHttpFileUploadStorageTime"],
        file["maximumMessageArchiveManagementStorageTime"],
    ])
}

#[test]
fn provider_file_reports_effective_limits_per_host() {
    let home = Home::with_database();
    home.hearth(&["host", "add", "example.org"]).done();
    home.hearth(&["archive", "limit", "example.org", "--days", "14"]).done();
    let details = r#"{"website": {"en": "https://{host}/"}, "maximumHttpFileUploadStorageTime": 999}"#;
    home.hearth(&["property", "set", "provider.details", details]).done();
    let server = home.start(&[]);
    let (head, file) = get(&server, "localhost:7070");
    for line in [
        "200 OK",
        "content-type: application/json",
        "access-control-allow-origin: *",
    ] {
        assert!(head.contains(line), "{head}");
    }
    assert_eq!(limits(&file), json!([32_212, 30, 365]));
    assert_eq!((file.as_object().unwrap().len(), &file["busFactor"]), (14, &json!(-1)));
    let (_, file) = get(&server, "example.org");
    assert_eq!(limits(&file), json!([32_212, 30, 14]));
    assert_eq!(file["website"], json!({ "en": "https://example.org/" }));
    assert!(get(&server, "example.net").0.contains("404"));
    server.stop();

    let server = home.start_with(&[
        ("HEARTH_PROPERTIES__FILES__ENABLED", "false"),
        ("HEARTH_PROPERTIES__ARCHIVE__ENABLED", "false"),
    ]);
    assert_eq!(limits(&get(&server, "example.org").1), json!([-1, -1, -1]));
    server.stop();
}
