//! The body of a response on its way to the client: it is compressed and counted here.

use crate::compression::Encoder;
use crate::delivery::Delivery;
use crate::reply::{Content, Ticket};
use crate::trace::Trace;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

/// hyper moves this value several times, so its large fields are boxed.
pub(crate) struct Reply {
    pub(crate) content: Content,
    pub(crate) encoder: Option<Box<Encoder>>,
    pub(crate) delivery: Option<Box<Delivery>>,
    pub(crate) trace: Option<Box<Trace>>,
    pub(crate) ticket: Ticket,
}

impl Body for Reply {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { content, encoder, delivery, trace, ticket } = self.get_mut();
        let mut poll_content = |context: &mut Context<'_>| {
            let polled = content.poll_frame(context);
            if let Some(trace) = &mut *trace {
                trace.note(&polled, delivery.is_some());
            }
            if let (Some(delivery), Content::Relayed(body, _)) = (&mut *delivery, &*content) {
                delivery.note(&polled, body.is_end_stream());
            }
            polled
        };
        let polled = match encoder {
            Some(encoder) => encoder.poll_frame(context, poll_content),
            None => poll_content(context),
        };
        match &polled {
            Poll::Pending => ticket.open.starved(),
            Poll::Ready(_) => ticket.open.delivered(),
        }
        if let (Some(entry), Poll::Ready(Some(Ok(frame)))) = (&mut ticket.entry, &polled) {
            entry.line.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        if let Some(encoder) = &self.encoder {
            return encoder.is_end_stream();
        }
        match &self.content {
            Content::Own(bytes) => bytes.is_none(),
            Content::Relayed(body, _) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            Content::Relayed(..) if self.encoder.is_some() => SizeHint::new(),
            Content::Relayed(body, _) => body.size_hint(),
        }
    }
}
