//! gRPC calls: what the generated clients and servers share.
//!
//! The compiler generates tonic's code again for each pair of message types. To avoid that, tonic sends and
//! receives only bytes here. The generated code encodes and decodes the messages.

mod client;
mod codec;
mod replies;
mod requests;
mod server;

use std::pin::Pin;

use futures_util::Stream;
use tonic::Status;

pub use client::{Client, Reply, Transport};
pub use codec::Incoming;
pub(crate) use server::{Answer, Call};

/// The messages that a server sends on a stream. An error ends the stream.
pub type Outgoing<M> = Pin<Box<dyn Stream<Item = Result<M, Status>> + Send>>;
