//! Drives an established connection to a peer, with read and write loops that never block each other.
//!
//! A *control* connection carries requests and notifications. A *data* connection carries the ordered message stream
//! and its acks.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use super::control::{Control, QueuedFrame};
use super::core::{AdmittedConnection, Core};
use super::frame::{Header, MAX_BODY_BYTES, MAX_FRAME_BYTES, Outcome, invalid_data, put_frame};
use super::handshake::{CompletedHandshake, Reader, Writer};
use super::hello::Purpose;
use super::receiver::{LinkEvent, Origin};
use crate::Group;

/// Frames are coalesced into a single write until it reaches this size.
const WRITE_BATCH_BYTES: usize = 64 * 1024;
/// How long a message with [`base::rpc::Batching::WriteAndAck`] waits for another one.
const MAX_WRITE_DELAY: Duration = Duration::from_millis(20);

/// State shared by a connection's read and write loops.
struct ConnectionIo<'a> {
    core: &'a Arc<Core>,
    admitted: &'a AdmittedConnection,
    version: u16,
}

/// Spawns the connection's task. Data connections run on the runtime that handles their messages.
pub(crate) fn start(core: &Arc<Core>, admitted: AdmittedConnection, handshake: CompletedHandshake) {
    let core = Arc::clone(core);
    if admitted.purpose != Purpose::Data {
        core.runtime.clone().spawn(run(core, admitted, handshake));
        return;
    }
    core.data_runtime().spawn(async move {
        match handshake.move_to_current_runtime() {
            Ok(handshake) => run(core, admitted, handshake).await,
            Err(error) => {
                tracing::debug!(target: "cluster", node = %admitted.peer.node, "link closed: {error}");
                admitted.abandon();
            }
        }
    });
}

/// Runs a connection until it closes, then detaches it from its peer.
async fn run(core: Arc<Core>, mut admitted: AdmittedConnection, handshake: CompletedHandshake) {
    let control = admitted.control.take();
    let connection = admitted.connection;
    let purpose = admitted.purpose;
    let node = admitted.peer.node;
    core.receiver.on_event(LinkEvent::Up {
        connection,
        purpose,
        peer: handshake.hello.clone(),
        version: handshake.version,
    });

    let connection_io = ConnectionIo {
        core: &core,
        admitted: &admitted,
        version: handshake.version,
    };
    let result = match control {
        Some((control, queued)) => {
            let result = tokio::select! {
                result = connection_io.read_control(handshake.frames, &control) => result,
                result = connection_io.write_control(handshake.writer, queued) => result,
                () = admitted.close.cancelled() => Ok(()),
                () = core.stop.cancelled() => Ok(()),
            };
            control.close();
            result
        }
        None => tokio::select! {
            result = connection_io.read_data(handshake.frames) => result,
            result = connection_io.write_data(handshake.writer) => result,
            () = admitted.close.cancelled() => Ok(()),
            () = core.stop.cancelled() => Ok(()),
        },
    };

    if let Err(error) = result {
        tracing::debug!(target: "cluster", %node, ?purpose, "link closed: {error}");
    }
    admitted.close.cancel();
    admitted.peer.remove_connection(purpose, connection);
    core.receiver.on_event(LinkEvent::Down {
        connection,
        purpose,
        node,
    });
}

impl ConnectionIo<'_> {
    /// Reads the next frame, failing if the idle timeout elapses first.
    async fn read_frame(&self, frames: &mut Reader) -> io::Result<(Header, Bytes)> {
        let before = frames.bytes_read();
        let frame = timeout(
            self.core.settings.idle_timeout,
            frames.next(self.version, MAX_FRAME_BYTES),
        );
        let frame = frame.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let peer = &self.admitted.peer;
        peer.mark_heard(Instant::now());
        peer.bytes_in.fetch_add(frames.bytes_read() - before, Ordering::Relaxed);
        Ok(frame)
    }

    async fn write(&self, writer: &mut (impl AsyncWrite + Unpin), out: &mut BytesMut) -> io::Result<()> {
        self.admitted
            .peer
            .bytes_out
            .fetch_add(out.len() as u64, Ordering::Relaxed);
        writer.write_all(out).await?;
        out.clear();
        writer.flush().await
    }

    fn ping(&self) -> Header {
        Header::Ping { stamp: self.now_us() }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.core.started_at.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    async fn read_control(&self, mut frames: Reader, control: &Arc<Control>) -> io::Result<()> {
        loop {
            let (header, body) = self.read_frame(&mut frames).await?;
            match header {
                Header::Ping { stamp } => {
                    // If the write queue is full, skip the pong. The queued frames will show the peer that this node is
                    // alive.
                    let _ = control.enqueue(Header::Pong { stamp }, Bytes::new());
                }
                Header::Pong { stamp } => {
                    let rtt = self.now_us().saturating_sub(stamp).max(1);
                    self.admitted.peer.round_trip_us.store(rtt, Ordering::Relaxed);
                }
                Header::Call { id, kind, group } => self.serve(control, id, kind, group, body)?,
                Header::Response { id, outcome } => control.on_response(id, outcome, body),
                Header::Notification { kind, group } => {
                    if self.accepts_group(group) {
                        self.core.receiver.on_notification(self.origin(group), kind, body);
                    }
                }
                _ => return Err(invalid_data("unexpected frame on a control connection")),
            }
        }
    }

    /// Returns whether a frame is meant for this node's Raft group, or is not restricted to any group.
    fn accepts_group(&self, group: Option<Group>) -> bool {
        group.is_none() || group == self.core.group()
    }

    fn origin(&self, group: Option<Group>) -> Origin {
        Origin {
            node: self.admitted.peer.node,
            group,
        }
    }

    /// Spawns a task to handle a request, or rejects the request immediately.
    fn serve(&self, control: &Arc<Control>, id: u64, kind: u8, group: Option<Group>, body: Bytes) -> io::Result<()> {
        let reject = |outcome| {
            control
                .enqueue(Header::Response { id, outcome }, Bytes::new())
                .map_err(|_| invalid_data("peer is sending requests without reading responses"))
        };
        if !self.accepts_group(group) {
            return reject(Outcome::OtherGroup);
        }
        let Ok(permit) = Arc::clone(&self.admitted.peer.call_permits).try_acquire_owned() else {
            return reject(Outcome::Busy);
        };

        let handler = self.core.receiver.on_call(self.origin(group), kind, body);
        let control = Arc::clone(control);
        let core = Arc::clone(self.core);
        let gone = self.admitted.peer.removed.clone();
        self.core.runtime.spawn(async move {
            let result = tokio::select! {
                result = handler => result,
                () = gone.cancelled() => return,
                () = core.stop.cancelled() => return,
            };
            let (outcome, body) = match result {
                Ok(body) if body.len() <= MAX_BODY_BYTES => (Outcome::Done, body),
                Err(failure) if failure.0.len() <= MAX_BODY_BYTES => (Outcome::Failed, failure.0),
                _ => (Outcome::TooLong, Bytes::new()),
            };
            control.respond(id, outcome, body).await;
            drop(permit);
        });
        Ok(())
    }

    async fn write_control(&self, mut writer: Writer, mut queued: mpsc::Receiver<QueuedFrame>) -> io::Result<()> {
        let mut ticks = interval(self.core.settings.ping_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut out = BytesMut::new();
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => put_frame(&mut out, self.version, &self.ping(), &[]),
                Some((header, body)) = queued.recv() => put_frame(&mut out, self.version, &header, &body),
            }
            while out.len() < WRITE_BATCH_BYTES {
                let Ok((header, body)) = queued.try_recv() else { break };
                put_frame(&mut out, self.version, &header, &body);
            }
            self.write(&mut writer, &mut out).await?;
        }
    }

    async fn read_data(&self, mut frames: Reader) -> io::Result<()> {
        let peer = &self.admitted.peer;
        loop {
            let (header, body) = self.read_frame(&mut frames).await?;
            match header {
                Header::Ping { .. } => {}
                Header::Data { number } => {
                    peer.ack_requested_for.fetch_max(number, Ordering::Relaxed);
                    self.receive(number, body).await?;
                }
                Header::DataWithLazyAck { number } => self.receive(number, body).await?,
                Header::Ack { number } => {
                    if !peer.window.lock().ack(number) {
                        return Err(invalid_data("ack for a message that was never sent"));
                    }
                }
                _ => return Err(invalid_data("unexpected frame on a data connection")),
            }
        }
    }

    async fn receive(&self, number: u64, body: Bytes) -> io::Result<()> {
        if self.core.group() != self.admitted.group {
            return Err(invalid_data("group has changed"));
        }
        let result = self.admitted.peer.receive(number, body).await;
        result.map_err(|_| invalid_data("gap in message sequence"))
    }

    async fn write_data(&self, mut writer: Writer) -> io::Result<()> {
        let peer = &self.admitted.peer;
        let mut ticks = interval(self.core.settings.ping_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut out = BytesMut::new();
        // Start from 0 to resend the last ack, which may have been lost with the previous connection.
        let mut acked = 0;
        loop {
            tokio::select! {
                _ = ticks.tick() => put_frame(&mut out, self.version, &self.ping(), &[]),
                () = peer.writable.notified() => {}
                () = peer.writable_soon.notified() => {
                    let _ = timeout(MAX_WRITE_DELAY, peer.writable.notified()).await;
                }
            }
            loop {
                acked = self.put_ack(&mut out, acked);
                if !self.put_messages(&mut out) {
                    // Forward the wakeup to the connection that replaced this one.
                    peer.writable.notify_one();
                    return Ok(());
                }
                if out.is_empty() {
                    break;
                }
                self.write(&mut writer, &mut out).await?;
            }
        }
    }

    /// Appends an ack to `out` if messages beyond `acked` have been handled. Returns the last handled sequence number.
    fn put_ack(&self, out: &mut BytesMut, acked: u64) -> u64 {
        let peer = &self.admitted.peer;
        let number = peer.last_handled.load(Ordering::Acquire);
        if number > acked {
            put_frame(out, self.version, &Header::Ack { number }, &[]);
            peer.last_acked.store(number, Ordering::Release);
        }
        number
    }

    /// Appends queued messages to `out`. Returns `false` if this connection has been replaced.
    fn put_messages(&self, out: &mut BytesMut) -> bool {
        while out.len() < WRITE_BATCH_BYTES {
            let mut window = self.admitted.peer.window.lock();
            match window.next_to_send(self.admitted.connection) {
                Ok(Some((number, message))) => {
                    let header = if window.needs_prompt_ack(number) {
                        Header::Data { number }
                    } else {
                        Header::DataWithLazyAck { number }
                    };
                    put_frame(out, self.version, &header, &message);
                }
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
        true
    }
}
