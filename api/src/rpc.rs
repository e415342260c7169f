//! A marker for each method of the API, such as [`routes::Resolve`], with its path, request and response.
//!
//! A client writes its retries once, for any [`Method`]. `build.rs` generates the markers.

use crate::{
    BoxStream,
    codec::{RawCodec, SmallBufferCodec},
    limits::RESPONSE_BYTES_MAX,
    v1,
};
use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use std::time::Duration;
use tonic::{Request, Status, Streaming, client::Grpc, transport::Channel};

/// A method of the API.
pub trait Method: Copy {
    /// The path of its calls, such as `/muster.v1.Routes/Resolve`.
    const PATH: &'static str;
    /// A message, or a [`BoxStream`] of messages.
    type Request;
    /// A message, or a [`Streaming`] of messages.
    type Response;

    /// Sends one call, and tells the node how long the caller waits for it.
    fn send(
        self,
        channel: Channel,
        request: Self::Request,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<Self::Response, Status>>;
}

/// Defines a marker. `$send` is the function of [`Grpc`] for its combination of messages and streams.
macro_rules! method {
    ($name:ident, $path:literal, $send:ident, $request:ty, $response:ty) => {
        #[doc = concat!("Calls `", $path, "`.")]
        #[derive(Clone, Copy, Debug)]
        pub struct $name;

        impl Method for $name {
            const PATH: &'static str = $path;
            type Request = $request;
            type Response = $response;

            async fn send(
                self,
                channel: Channel,
                request: $request,
                timeout: Option<Duration>,
            ) -> Result<$response, Status> {
                send!($send, channel, PathAndQuery::from_static($path), request, timeout)
            }
        }
    };
}

/// Unary calls pass through tonic as bytes, so that its code is compiled once and not for each method.
macro_rules! send {
    (unary, $channel:expr, $path:expr, $message:expr, $timeout:expr) => {{
        let request = timed($message.encode_to_vec(), $timeout);
        let response = unary($channel, $path, request).await?;
        Message::decode(response).map_err(|error| Status::internal(error.to_string()))
    }};
    ($send:ident, $channel:expr, $path:expr, $message:expr, $timeout:expr) => {{
        let (mut grpc, request) = (ready($channel).await?, timed($message, $timeout));
        Ok(grpc.$send(request, $path, SmallBufferCodec::default()).await?.into_inner())
    }};
}

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

fn timed<T>(message: T, timeout: Option<Duration>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    request
}

async fn unary(
    channel: Channel,
    path: PathAndQuery,
    request: Request<Vec<u8>>,
) -> Result<Bytes, Status> {
    Ok(ready(channel).await?.unary(request, path, RawCodec).await?.into_inner())
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let not_ready = |error| Status::unknown(format!("the connection is not ready: {error}"));
    grpc.ready().await.map_err(not_ready)?;
    Ok(grpc)
}
