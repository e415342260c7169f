//! The protobuf codec of all calls, with small first buffers.
//!
//! tonic's default is 8 KiB in each direction. A node has thousands of sessions, whose messages are mostly a few bytes.

mod size;

pub use size::charging;

use bytes::{Buf, BufMut, Bytes};
use std::marker::PhantomData;
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// A message in the encoding of calls, which stays readable when the message gets new fields.
pub fn to_bytes(message: &impl prost::Message) -> Vec<u8> {
    message.encode_to_vec()
}

/// Reads the result of [`to_bytes`].
pub fn from_bytes<M: prost::Message + Default>(bytes: &[u8]) -> Option<M> {
    M::decode(bytes).ok()
}

/// A buffer grows with its messages.
const FIRST_BYTES: usize = 512;
/// Waiting messages are sent together up to this size, as by default.
const TOGETHER_BYTES: usize = 32 << 10;

/// Encodes `T` and decodes `U`.
#[derive(Default)]
pub(crate) struct SmallBufferCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Codec for SmallBufferCodec<T, U>
where
    T: prost::Message + Send + 'static,
    U: prost::Message + prost::Name + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = SizeCheckedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        SizeCheckedDecoder(ProstCodec::<T, U>::raw_decoder(BufferSettings::new(
            FIRST_BYTES,
            TOGETHER_BYTES,
        )))
    }
}

/// Decodes only messages that fit into memory.
pub(crate) struct SizeCheckedDecoder<U>(ProstDecoder<U>);

impl<U: prost::Message + prost::Name + Default> Decoder for SizeCheckedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        size::check(U::NAME, bytes.chunk())?;
        self.0.decode(bytes)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Passes encoded messages on. It is only for clients, because it does not check the memory that a request needs.
pub(crate) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
