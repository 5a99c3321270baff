//! Relays an activated bytestream between two clients.

use std::{io, time::Duration};

use base::limits::{Rate, RateLimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split},
    time::{Instant, sleep, timeout},
};
use transport::{Socket, limit_unsent_bytes};

use crate::proxy65::waiting::Client;

/// Size of the copy buffer for each direction.
const BUFFER_BYTES: usize = 32 * 1024;
/// Maximum duration of a transfer. Also cleans up connections whose clients have vanished.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Copies data in both directions until the clients close their connections, either one fails, or the transfer times
/// out.
pub(super) async fn run([one, other]: [Client; 2], rate: Rate) {
    let _permits = (one.permit, other.permit);
    limit_unsent_bytes(&one.socket);
    limit_unsent_bytes(&other.socket);
    let (from_one, to_one) = split(one.socket);
    let (from_other, to_other) = split(other.socket);
    let both = async { tokio::try_join!(copy(from_one, to_other, rate), copy(from_other, to_one, rate)) };
    // Errors need no reporting: the clients know the file size and can detect a truncated transfer.
    let _ = timeout(TRANSFER_TIMEOUT, both).await;
}

async fn copy(mut from: ReadHalf<Socket>, mut to: WriteHalf<Socket>, rate: Rate) -> io::Result<()> {
    let mut limit = RateLimit::new(rate);
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
        sleep(limit.spend(Instant::now().into_std(), count)).await;
    }
}
