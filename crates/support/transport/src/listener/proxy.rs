//! Parser for PROXY protocol v1 and v2 headers, in which a load balancer forwards the client's socket address. See
//! HAProxy's `doc/proxy-protocol.txt`.
//!
//! The parser never consumes bytes beyond the header, since those belong to the client's stream.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use tokio::io::AsyncReadExt;

use crate::socket::Socket;

/// The v2 signature, which no text protocol starts with.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a v1 header, including the CRLF.
const MAX_V1_LINE: usize = 107;
/// Maximum accepted length of a v2 body (addresses and extensions). The specification requires at least 520 bytes.
const MAX_V2_BODY: usize = 2048;

/// An error reading or parsing a PROXY header.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error("unrecognized signature")]
    NotProxy,
    #[error("version 1: {0}")]
    Line(&'static str),
    #[error("version 2: {0}")]
    Binary(&'static str),
    #[error("the load balancer closed the connection: {0}")]
    Socket(#[from] std::io::Error),
}

/// Reads the header and returns the client's socket address, or `None` if the load balancer itself originated the
/// connection, as for a health check.
pub(super) async fn read(socket: &mut Socket) -> Result<Option<SocketAddr>, ProxyError> {
    // Every header is at least 12 bytes long, so this cannot consume client data.
    let mut start = [0; SIGNATURE.len()];
    socket.read_exact(&mut start).await?;
    if start == SIGNATURE {
        return read_binary(socket).await;
    }
    if start.starts_with(b"PROXY ") {
        return read_line(socket, start).await;
    }
    Err(ProxyError::NotProxy)
}

async fn read_line(socket: &mut Socket, start: [u8; 12]) -> Result<Option<SocketAddr>, ProxyError> {
    let mut line = [0; MAX_V1_LINE];
    line[..start.len()].copy_from_slice(&start);
    let mut length = start.len();
    // Peek before reading, to avoid consuming client data after the newline.
    while line[length - 1] != b'\n' {
        let peeked = socket.peek(&mut line[length..]).await?;
        if peeked == 0 {
            return Err(ProxyError::Line("unterminated header"));
        }
        let new = &line[length..length + peeked];
        let header_bytes = new.iter().position(|byte| *byte == b'\n').map_or(peeked, |end| end + 1);
        length += socket.read(&mut line[length..length + header_bytes]).await?;
    }
    parse_line(&line[..length])
}

async fn read_binary(socket: &mut Socket) -> Result<Option<SocketAddr>, ProxyError> {
    let mut fixed = [0; 4];
    socket.read_exact(&mut fixed).await?;
    let [command, family, high, low] = fixed;
    let length = usize::from(u16::from_be_bytes([high, low]));
    if length > MAX_V2_BODY {
        return Err(ProxyError::Binary("header too long"));
    }
    let mut body = vec![0; length];
    socket.read_exact(&mut body).await?;
    parse_binary(command, family, &body)
}

/// Parses a v1 header such as `PROXY TCP4 192.0.2.7 198.51.100.1 50000 5222\r\n`.
fn parse_line(line: &[u8]) -> Result<Option<SocketAddr>, ProxyError> {
    let line = line
        .strip_suffix(b"\r\n")
        .ok_or(ProxyError::Line("header must end with CRLF"))?;
    let line = std::str::from_utf8(line).map_err(|_| ProxyError::Line("header is not ASCII"))?;
    let mut words = line.split(' ').skip(1);
    let family = words.next().unwrap_or_default();
    if family == "UNKNOWN" {
        return Ok(None);
    }

    let mut next = || words.next().ok_or(ProxyError::Line("missing field"));
    let source = next()?;
    let destination = next()?;
    let source_port = parse_port(next()?)?;
    let destination_port = next()?;
    parse_port(destination_port)?;
    if words.next().is_some() {
        return Err(ProxyError::Line("trailing data after the ports"));
    }

    let source = match family {
        "TCP4" => IpAddr::V4(parse_source::<Ipv4Addr>(source, destination)?),
        "TCP6" => IpAddr::V6(parse_source::<Ipv6Addr>(source, destination)?),
        _ => return Err(ProxyError::Line("protocol must be TCP4, TCP6 or UNKNOWN")),
    };
    Ok(Some(SocketAddr::new(source, source_port)))
}

/// Returns the source IP address after checking that both addresses belong to family `A`.
fn parse_source<A: FromStr>(source: &str, destination: &str) -> Result<A, ProxyError> {
    let parse = |text: &str| {
        text.parse::<A>()
            .map_err(|_| ProxyError::Line("IP address does not match the protocol"))
    };
    parse(destination)?;
    parse(source)
}

fn parse_port(text: &str) -> Result<u16, ProxyError> {
    let is_canonical = text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    match text.parse::<u16>() {
        Ok(number) if is_canonical => Ok(number),
        _ => Err(ProxyError::Line("port must be a number from 0 to 65535")),
    }
}

fn parse_binary(command: u8, family: u8, body: &[u8]) -> Result<Option<SocketAddr>, ProxyError> {
    match command {
        0x20 => return Ok(None), // LOCAL: the load balancer's own connection, so ignore the addresses.
        0x21 => {}               // PROXY: a relayed client connection.
        _ if command >> 4 != 2 => return Err(ProxyError::Binary("unsupported version")),
        _ => return Err(ProxyError::Binary("command must be LOCAL or PROXY")),
    }
    match family {
        0x00 | 0x31 => Ok(None), // Unspecified or a Unix socket: there is no IP address.
        // TCP over IPv4 and IPv6, respectively.
        0x11 => Ok(Some(parse_address_block::<4>(body, |ip| IpAddr::from(*ip))?)),
        0x21 => Ok(Some(parse_address_block::<16>(body, |ip| IpAddr::from(*ip))?)),
        _ => Err(ProxyError::Binary("transport must be TCP")),
    }
}

/// Returns the source from a v2 address block, which holds both IP addresses followed by both ports. Trailing
/// extensions are ignored.
fn parse_address_block<const N: usize>(body: &[u8], ip: impl Fn(&[u8; N]) -> IpAddr) -> Result<SocketAddr, ProxyError> {
    const TRUNCATED: ProxyError = ProxyError::Binary("truncated address block");
    let (source, rest) = body.split_first_chunk::<N>().ok_or(TRUNCATED)?;
    let (_destination, rest) = rest.split_first_chunk::<N>().ok_or(TRUNCATED)?;
    let (ports, _extensions) = rest.split_first_chunk::<4>().ok_or(TRUNCATED)?;
    Ok(SocketAddr::new(ip(source), u16::from_be_bytes([ports[0], ports[1]])))
}
