//! The protobuf codec of all calls, with small first buffers.
//!
//! tonic's default is 8 KiB in each direction. A node has thousands of sessions, whose messages are mostly a few bytes.

use std::marker::PhantomData;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// A buffer grows with its messages.
const FIRST_BYTES: usize = 512;
/// Waiting messages are sent together up to this size, as by default.
const TOGETHER_BYTES: usize = 32 << 10;

/// Encodes `T` and decodes `U`.
#[derive(Default)]
pub(crate) struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T, U> Codec for SmallBuffers<T, U>
where
    T: prost::Message + Send + 'static,
    U: prost::Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES))
    }
}
