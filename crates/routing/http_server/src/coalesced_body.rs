//! Coalesces small request body chunks.
//!
//! Every chunk that hyper yields keeps a read buffer of at least 8 KiB alive. Without coalescing, a body sent one byte
//! at a time would occupy thousands of times its size while a handler collects it.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// Minimum size of a yielded chunk, except for the last one.
const CHUNK_BYTES: usize = 8 * 1024;

/// A body in which only the final chunk may be small. Trailers are dropped, since no handler reads them.
pub(crate) struct CoalescedBody<B> {
    body: B,
    /// Data copied from small chunks and not yet yielded.
    buffer: Vec<u8>,
    has_ended: bool,
}

impl<B> CoalescedBody<B> {
    pub(crate) fn new(body: B) -> Self {
        Self {
            body,
            buffer: Vec::new(),
            has_ended: false,
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for CoalescedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        while !self.has_ended && self.buffer.len() < CHUNK_BYTES {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)?).map(Frame::into_data) {
                Some(Ok(chunk)) if self.buffer.is_empty() && chunk.len() >= CHUNK_BYTES => {
                    return Poll::Ready(Some(Ok(Frame::data(chunk))));
                }
                Some(Ok(chunk)) => self.buffer.extend_from_slice(&chunk),
                Some(Err(_trailers)) => {}
                None => self.has_ended = true,
            }
        }
        let buffer = mem::take(&mut self.buffer);
        Poll::Ready((!buffer.is_empty()).then(|| Ok(Frame::data(buffer.into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.buffer.is_empty() && (self.has_ended || self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.body.size_hint();
        let buffered_bytes = self.buffer.len() as u64;
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower().saturating_add(buffered_bytes));
        if let Some(upper) = rest.upper() {
            hint.set_upper(upper.saturating_add(buffered_bytes));
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::body::Body as AnyBody;
    use futures_util::{StreamExt, stream};

    use super::*;

    /// Returns the chunk sizes that a handler sees for the given input sizes. `None` represents an error.
    async fn coalesced_sizes(sizes: Vec<Option<usize>>) -> Vec<Option<usize>> {
        let chunks = sizes.into_iter().map(|size| match size {
            Some(size) => Ok(vec![b'x'; size]),
            None => Err(io::Error::from(io::ErrorKind::ConnectionReset)),
        });
        let body = CoalescedBody::new(AnyBody::from_stream(stream::iter(chunks)));
        let mut chunks = AnyBody::new(body).into_data_stream();
        let mut sizes = Vec::new();
        while sizes.last() != Some(&None)
            && let Some(chunk) = chunks.next().await
        {
            sizes.push(chunk.ok().map(|chunk| chunk.len()));
        }
        sizes
    }

    #[tokio::test]
    async fn only_last_chunk_is_small() {
        const LARGE: Option<usize> = Some(CHUNK_BYTES);
        for (sent, expected) in [
            (vec![], vec![]),
            (vec![Some(1); 2 * CHUNK_BYTES + 3], vec![LARGE, LARGE, Some(3)]),
            (vec![LARGE, Some(0), Some(20_000)], vec![LARGE, Some(20_000)]),
            (vec![Some(1), LARGE, Some(1)], vec![Some(CHUNK_BYTES + 1), Some(1)]),
            (vec![Some(1), None], vec![None]),
        ] {
            assert_eq!(coalesced_sizes(sent).await, expected);
        }
    }
}
