//! Limit for the bytes that the kernel keeps for a peer that does not read.

use crate::socket::Socket;

/// Bytes that the kernel keeps for a connection without having sent them.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 64 * 1024;

/// Lets the kernel take only 64 KiB more than the peer is ready to receive (`TCP_NOTSENT_LOWAT`). Sent bytes that are
/// not acknowledged yet do not count, so a fast peer stays fast.
///
/// By default Linux takes 4 MiB for each connection. A few hundred such connections use all of its memory for TCP, and
/// then all connections of the machine stall. Use this where one user can have that many.
#[cfg(target_os = "linux")]
pub fn limit_unsent_bytes(socket: &Socket) {
    let Some(socket) = socket.as_tcp() else { return };
    // Fails only on a dead connection, or with an old kernel. Without the option, the connection only uses more memory.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Does nothing: `TCP_NOTSENT_LOWAT` is only used on Linux.
#[cfg(not(target_os = "linux"))]
pub fn limit_unsent_bytes(_socket: &Socket) {}
