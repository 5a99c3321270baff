//! Limits kernel send buffering for slow readers.

use crate::socket::Socket;

/// Maximum amount of unsent data that the kernel buffers per connection.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 64 * 1024;

/// Limits the kernel to 64 KiB of unsent data on this socket (`TCP_NOTSENT_LOWAT`). Data in flight does not count, so
/// fast receivers are unaffected.
///
/// By default, Linux buffers up to 4 MiB per connection, so a few hundred slow readers can exhaust the kernel's TCP
/// memory and stall every connection on the machine. Use this wherever a single user can open hundreds of connections.
#[cfg(target_os = "linux")]
pub fn limit_unsent_bytes(socket: &Socket) {
    let Some(socket) = socket.as_tcp() else { return };
    // This fails only on a dead connection or an old kernel, and merely costs memory if it does.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
}

/// Does nothing: `TCP_NOTSENT_LOWAT` is only used on Linux.
#[cfg(not(target_os = "linux"))]
pub fn limit_unsent_bytes(_socket: &Socket) {}
