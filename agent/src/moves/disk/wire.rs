//! The frames between the hosts of a move. Each direction is one DEFLATE stream. Variants are appended only.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use storage::codec::{DECODED_BYTES_MAX, decode, encode};

use crate::moves::MovedCopies;
use crate::volumes::mirror::{BLOCK_BYTES, Change, Checksum, Node};

/// Most bytes in one message.
pub(super) const PART_BYTES: usize = 64 << 10;

/// The bytes after the last frame of a request that asks for [`Answer::Copies`]. Release 0.17 ignores them.
pub(super) const WITH_COPIES: &[u8] = b"copies";

/// The new host describes its copy.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// It is as the last answer has left it. No other frame follows.
    Same(Checksum),
    Node(OsString, Node),
    End,
    /// As the first frame: the request is for this folder of a copy from before an update, and not for the volumes.
    Folder(OsString),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    /// The size of the volumes.
    Begin(u64),
    /// The bytes that it has passed. It also shows that the link is alive.
    Progress(u64),
    Change(OsString, Change),
    /// The digest that the copy has to have now.
    End(Checksum),
    /// The old host cannot answer yet, or needs the whole index.
    Again(String),
    Failed(String),
    /// The copies from before updates, each folder of which takes a request of its own.
    Copies(MovedCopies),
}

/// Writes a value, and the bytes of a block after it.
pub(super) fn write_frame(
    to: &mut impl Write,
    value: &impl Serialize,
    data: &[u8],
) -> io::Result<()> {
    for part in [&encode(value).map_err(io::Error::other)?[..], data] {
        to.write_all(&u32::try_from(part.len()).map_err(io::Error::other)?.to_le_bytes())?;
        to.write_all(part)?;
    }
    Ok(())
}

fn read_part(from: &mut impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let (mut length, mut part) = ([0; 4], Vec::new());
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length as usize > bytes_max {
        return Err(io::Error::new(ErrorKind::InvalidData, "a frame is too long"));
    }
    let is_whole = from.take(length.into()).read_to_end(&mut part)? == length as usize;
    is_whole.then_some(part).ok_or_else(|| ErrorKind::UnexpectedEof.into())
}

pub(super) fn read_frame<T: DeserializeOwned>(from: &mut impl Read) -> io::Result<(T, Vec<u8>)> {
    let value = decode(&read_part(from, DECODED_BYTES_MAX)?).map_err(io::Error::other)?;
    Ok((value, read_part(from, BLOCK_BYTES)?))
}
