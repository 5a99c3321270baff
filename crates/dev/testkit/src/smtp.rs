//! A minimal SMTP server.

use std::{io, mem};

use base64::{Engine, engine::general_purpose::STANDARD};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};

/// Starts a mail server. Returns its port and a channel of accepted emails, each prefixed with the preceding SMTP
/// commands.
///
/// # Panics
/// If no port is free.
pub async fn mail_server() -> (u16, UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let port = listener.local_addr().expect("listener should be bound").port();
    let (mails, received) = unbounded_channel();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // A client may close the connection at any time.
            let _ = serve(socket, &mails).await;
        }
    });
    (port, received)
}

/// Serves one SMTP connection, rejecting mail addressed to `nobody`.
async fn serve(mut socket: TcpStream, mails: &UnboundedSender<String>) -> io::Result<()> {
    let (reader, mut writer) = socket.split();
    let mut lines = BufReader::new(reader).lines();
    let mut mail = String::new();
    let mut in_data = false;
    writer.write_all(b"220 ready\r\n").await?;
    while let Some(line) = lines.next_line().await? {
        let response = match line.as_str() {
            "." if in_data => {
                in_data = false;
                let _ = mails.send(mem::take(&mut mail));
                "250 taken"
            }
            "DATA" => {
                in_data = true;
                "354 go on"
            }
            line if !in_data && line.contains("nobody@") => "550 unknown",
            line => {
                mail += &format!("{line}\n");
                if in_data {
                    continue;
                }
                "250 yes"
            }
        };
        writer.write_all(format!("{response}\r\n").as_bytes()).await?;
    }
    Ok(())
}

/// Decodes the body of an email.
///
/// # Panics
/// If the body is missing or is not Base64-encoded UTF-8.
#[must_use]
pub fn decode_body(mail: &str) -> String {
    let (_, encoded) = mail.split_once("\n\n").expect("email has no body");
    String::from_utf8(STANDARD.decode(encoded.replace('\n', "")).expect("invalid Base64")).expect("invalid UTF-8")
}
