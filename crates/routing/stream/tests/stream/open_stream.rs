//! Timeouts on busy and throttled streams.

use std::{future::poll_fn, sync::mpsc, task::Poll, time::Duration};

use base::limits::Rate;
use protocol::{ns, stream::Limits};
use stream::{OpenStream, SocketConnection, StanzaQueue, StreamEvent, Timeouts, TimerEvent};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    time::advance,
};

const MINUTE: Duration = Duration::from_secs(60);

async fn next(stream: &mut OpenStream) -> StreamEvent {
    poll_fn(|cx| stream.poll_event(cx, None::<&StanzaQueue>)).await
}

async fn is_pending(stream: &mut OpenStream) -> bool {
    poll_fn(|cx| Poll::Ready(stream.poll_event(cx, None::<&StanzaQueue>).is_pending())).await
}

#[tokio::test(start_paused = true)]
async fn element_timeout_restarts_per_element_and_excludes_pauses() {
    // A running blocking task stops the paused clock from auto-advancing.
    let (_running, ended) = mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let socket = listener.accept().await.unwrap().0;
    let timeouts = Timeouts {
        idle: 60 * MINUTE,
        ping: MINUTE,
        write: MINUTE,
        element: MINUTE,
        overflow: MINUTE,
    };
    let connection = SocketConnection::new(socket.into(), ns::SERVER, Limits::server());
    let mut stream = OpenStream::new(Box::new(connection), timeouts, Rate::UNLIMITED);
    let header = "<stream:stream xmlns='jabber:server' xmlns:stream='http://etherx.jabber.org/streams'>";
    for end in [header, "</message>", "</message>"] {
        peer.write_all(format!("{end}<message>").as_bytes()).await.unwrap();
        assert!(matches!(next(&mut stream).await, StreamEvent::Read(_)));
        assert!(matches!(next(&mut stream).await, StreamEvent::Frame(_)));
        advance(MINUTE * 2 / 3).await;
        assert!(is_pending(&mut stream).await);
    }
    stream.pause_reading(MINUTE);
    for expected in [TimerEvent::MayRead, TimerEvent::ElementTimeout] {
        advance(MINUTE + Duration::from_secs(1)).await;
        assert!(matches!(next(&mut stream).await, StreamEvent::Timer(event) if event == expected));
    }
}
