//! A fake LDAP server (RFC 4511) with scripted responses. It does not evaluate filters.

use std::sync::Arc;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

const BIND: u8 = 0x60;

#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    Bind {
        dn: &'a [u8],
        password: &'a [u8],
    },
    /// The raw BER contents of a search request.
    Search(&'a [u8]),
}

pub(crate) enum Reply {
    Operations(Vec<Vec<u8>>),
    Raw(Vec<u8>),
}

/// Starts the server and returns its URL.
pub(crate) async fn start(handler: impl Fn(Request<'_>) -> Reply + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let handler = Arc::new(handler);
    let url = format!("ldap://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handler = Arc::clone(&handler);
            tokio::spawn(async move { serve(socket, &*handler).await });
        }
    });
    url
}

async fn serve(mut socket: TcpStream, handler: &impl Fn(Request<'_>) -> Reply) -> std::io::Result<()> {
    let mut received = Vec::new();
    while socket.read_buf(&mut received).await? > 0 {
        let Some((message, _)) = first_value(&received) else {
            continue;
        };
        let (id, operation) = first_value(message).unwrap();
        let (contents, _) = first_value(operation).unwrap();
        let request = if operation[0] == BIND {
            let (dn, rest) = first_value(first_value(contents).unwrap().1).unwrap();
            let (password, _) = first_value(rest).unwrap();
            Request::Bind { dn, password }
        } else {
            Request::Search(contents)
        };
        let bytes = match handler(request) {
            Reply::Operations(all) => all
                .into_iter()
                .flat_map(|it| value(0x30, [value(2, id), it].concat()))
                .collect(),
            Reply::Raw(bytes) => bytes,
        };
        socket.write_all(&bytes).await?;
        received.clear();
    }
    Ok(())
}

/// Builds a bind response with the given result code.
pub(crate) fn bind_reply(code: u8) -> Reply {
    Reply::Operations(vec![result(0x61, code)])
}

/// Builds a search response with the given entries and result code.
pub(crate) fn search_reply(mut entries: Vec<Vec<u8>>, code: u8) -> Reply {
    entries.push(result(0x65, code));
    Reply::Operations(entries)
}

pub(crate) fn entry(dn: &str, attributes: &[(&str, &[&str])]) -> Vec<u8> {
    let attribute = |(name, values): &(&str, &[&str])| {
        let values: Vec<u8> = values.iter().flat_map(|text| value(4, text)).collect();
        value(0x30, [value(4, name), value(0x31, values)].concat())
    };
    let attributes: Vec<u8> = attributes.iter().flat_map(attribute).collect();
    value(0x64, [value(4, dn), value(0x30, attributes)].concat())
}

fn result(tag: u8, code: u8) -> Vec<u8> {
    value(tag, [value(0x0a, [code]), value(4, ""), value(4, "")].concat())
}

pub(crate) fn value(tag: u8, contents: impl AsRef<[u8]>) -> Vec<u8> {
    let length = u32::try_from(contents.as_ref().len()).unwrap().to_be_bytes();
    [&[tag, 0x84], &length[..], contents.as_ref()].concat()
}

/// Returns the first BER value's contents and the remaining bytes, or `None` if the value is incomplete.
fn first_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match usize::from(*bytes.get(1)?) {
        short @ ..0x80 => (short, &bytes[2..]),
        long => {
            let (digits, rest) = bytes[2..].split_at_checked(long - 0x80)?;
            (
                digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)),
                rest,
            )
        }
    };
    rest.split_at_checked(length)
}

pub(crate) fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}
