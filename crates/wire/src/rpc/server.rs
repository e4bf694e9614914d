//! The answering end of a gRPC call.

use std::pin::Pin;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use prost::Message;
use tonic::body::Body;
use tonic::server::{Grpc, StreamingService, UnaryService};
use tonic::{Request, Response, Status, Streaming};

use super::Outgoing;
use super::codec::{Encoded, Incoming, decode};
use super::replies::Replies;
use super::requests;

/// The usual limit of gRPC.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The encoded messages of a request.
type Messages = stream::BoxStream<'static, Result<Bytes, Status>>;

/// The future of a service's method.
type Handled<'a, R> = Pin<Box<dyn Future<Output = Result<Response<R>, Status>> + Send + 'a>>;

/// A method of the service `S`.
type Method<S, Q, R> = for<'a> fn(&'a S, Request<Q>) -> Handled<'a, R>;

/// The future of the HTTP response to a call.
pub(crate) type Answer = BoxFuture<'static, Result<http::Response<Body>, !>>;

/// A call that arrived at a service.
pub(crate) struct Call {
    pub(crate) request: http::Request<Body>,
    /// The size of the largest accepted message; none for [`MESSAGE_BYTES_MAX`].
    pub(crate) message_bytes_max: Option<usize>,
}

impl Call {
    /// Receives one message and sends one.
    pub(crate) fn unary<S, Q, R>(self, service: Arc<S>, method: Method<S, Q, R>) -> Answer
    where
        S: ?Sized + Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        self.answer_one(Handler::new(move |request: Request<Bytes>| {
            Box::pin(async move {
                let (metadata, extensions, bytes) = request.into_parts();
                let request = Request::from_parts(metadata, extensions, decode(bytes)?);
                let (metadata, reply, extensions) = method(&service, request).await?.into_parts();
                Ok(Response::from_parts(metadata, reply.encode_to_vec(), extensions))
            })
        }))
    }

    /// Receives a stream and sends one message.
    pub(crate) fn client_streaming<S, Q, R>(
        self,
        service: Arc<S>,
        method: Method<S, Incoming<Q>, R>,
    ) -> Answer
    where
        S: ?Sized + Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        self.answer_stream(Handler::new(move |request: Request<Messages>| {
            Box::pin(async move {
                let response = method(&service, request.map(Incoming::new)).await?;
                Ok(response.map(|reply| stream::iter([Ok(reply.encode_to_vec())]).boxed()))
            })
        }))
    }

    /// Receives one message and sends a stream.
    pub(crate) fn server_streaming<S, Q, R>(
        self,
        service: Arc<S>,
        method: Method<S, Q, Outgoing<R>>,
    ) -> Answer
    where
        S: ?Sized + Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        self.answer_stream(Handler::new(move |request: Request<Messages>| {
            Box::pin(async move {
                let (metadata, extensions, mut messages) = request.into_parts();
                let bytes = messages
                    .try_next()
                    .await?
                    .ok_or_else(|| Status::internal("the request has no message"))?;
                let response =
                    method(&service, Request::from_parts(metadata, extensions, decode(bytes)?)).await?;
                Ok(response.map(|replies| replies.map(|reply| Ok(reply?.encode_to_vec())).boxed()))
            })
        }))
    }

    /// Receives a stream and sends one.
    pub(crate) fn streaming<S, Q, R>(
        self,
        service: Arc<S>,
        method: Method<S, Incoming<Q>, Outgoing<R>>,
    ) -> Answer
    where
        S: ?Sized + Send + Sync + 'static,
        Q: Message + Default + 'static,
        R: Message + 'static,
    {
        self.answer_stream(Handler::new(move |request: Request<Messages>| {
            Box::pin(async move {
                let response = method(&service, request.map(Incoming::new)).await?;
                Ok(response.map(|replies| replies.map(|reply| Ok(reply?.encode_to_vec())).boxed()))
            })
        }))
    }

    /// Answers that the service has no such method.
    pub(crate) fn unimplemented(self) -> Answer {
        Box::pin(std::future::ready(Ok(Status::unimplemented("").into_http())))
    }

    fn answer_one(self, handler: Handler<Bytes, Vec<u8>>) -> Answer {
        let mut grpc = self.grpc();
        Box::pin(async move { Ok(grpc.unary(handler, self.request).await) })
    }

    /// tonic checks the request and writes the headers. The bodies are ours: see [`requests`] and [`Replies`].
    fn answer_stream(mut self, mut handler: Handler<Messages, Outgoing<Vec<u8>>>) -> Answer {
        let mut grpc = self.grpc();
        let (body, replies) = mpsc::sync_channel(1);
        let messages = requests::messages(std::mem::take(self.request.body_mut()), self.limit()).boxed();
        let handler = Handler::new(move |request: Request<Streaming<Bytes>>| {
            let request = request.map(|_| messages);
            Box::pin(async move {
                let (metadata, messages, extensions) = handler.handle(request).await?.into_parts();
                let _ = body.send(Body::new(Replies::new(messages)));
                Ok(Response::from_parts(metadata, stream::empty(), extensions))
            })
        });
        Box::pin(async move {
            let response = grpc.streaming(handler, self.request).await;
            Ok(response.map(|without_replies| replies.try_recv().unwrap_or(without_replies)))
        })
    }

    fn grpc(&self) -> Grpc<Encoded> {
        Grpc::new(Encoded).max_decoding_message_size(self.limit())
    }

    fn limit(&self) -> usize {
        self.message_bytes_max.unwrap_or(MESSAGE_BYTES_MAX)
    }
}

type Handle<Q, R> = Box<dyn FnOnce(Request<Q>) -> Handled<'static, R> + Send>;

/// The handler of one call with encoded messages.
struct Handler<Q, R>(Option<Handle<Q, R>>);

impl<Q, R: Send + 'static> Handler<Q, R> {
    fn new(handle: impl FnOnce(Request<Q>) -> Handled<'static, R> + Send + 'static) -> Handler<Q, R> {
        Handler(Some(Box::new(handle)))
    }

    fn handle(&mut self, request: Request<Q>) -> Handled<'static, R> {
        match self.0.take() {
            Some(handle) => handle(request),
            None => Box::pin(std::future::ready(Err(Status::internal("the call was handled already")))),
        }
    }
}

impl UnaryService<Bytes> for Handler<Bytes, Vec<u8>> {
    type Response = Vec<u8>;
    type Future = Handled<'static, Vec<u8>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.handle(request)
    }
}

impl<R: Stream<Item = Result<Vec<u8>, Status>> + Send + 'static> StreamingService<Bytes>
    for Handler<Streaming<Bytes>, R>
{
    type Response = Vec<u8>;
    type ResponseStream = R;
    type Future = Handled<'static, R>;

    fn call(&mut self, request: Request<Streaming<Bytes>>) -> Self::Future {
        self.handle(request)
    }
}
