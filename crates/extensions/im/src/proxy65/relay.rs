//! Passes on a file from one client to another.

use std::{io, time::Duration};

use base::limits::{Rate, RateLimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split},
    time::{Instant, sleep, timeout},
};
use transport::{Socket, limit_unsent_bytes};

use crate::proxy65::waiting::Client;

/// Bytes that are read at once.
const BUFFER_BYTES: usize = 32 * 1024;
/// Maximum time for a file. Also ends connections whose clients are gone.
const TRANSFER_MAX: Duration = Duration::from_secs(12 * 3600);

/// Passes on everything in both directions, until one client closes its connection.
pub(super) async fn run([one, other]: [Client; 2], rate: Rate) {
    let _permits = (one.permit, other.permit);
    limit_unsent_bytes(&one.socket);
    limit_unsent_bytes(&other.socket);
    let (from_one, to_one) = split(one.socket);
    let (from_other, to_other) = split(other.socket);
    let both = async { tokio::try_join!(copy(from_one, to_other, rate), copy(from_other, to_one, rate)) };
    // The clients notice errors themselves, because they know the size of the file.
    let _ = timeout(TRANSFER_MAX, both).await;
}

async fn copy(mut from: ReadHalf<Socket>, mut to: WriteHalf<Socket>, rate: Rate) -> io::Result<()> {
    let (mut limit, mut buffer) = (RateLimit::new(rate), vec![0; BUFFER_BYTES]);
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
        sleep(limit.spend(Instant::now().into_std(), count)).await;
    }
}
