//! Derives the list of an image from its zip, with the place of each file.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use zip::{CompressionMethod, ZipArchive};

use super::{FileList, ListedFile, selection::deflate};
use crate::app_image::{File, ValidImage, archive::CONFIG};

/// A file up to this size counts as compressible without a look at its content.
const UNSAMPLED_BYTES_MAX: u64 = 64 << 10;
/// Samples of a larger file.
const SAMPLES: u64 = 4;
/// Bytes in one sample.
const SAMPLE_BYTES: u64 = 4 << 10;

/// All that a control node needs to send the files of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedImage {
    /// The encoded [`FileList`].
    pub list: Bytes,
    /// The place of each of its files.
    pub places: Vec<Place>,
}

/// The bytes of a file in the zip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The position of the first one.
    pub offset: u64,
    /// Their number.
    pub bytes: u64,
    /// Whether compressing them is worth the time.
    pub is_compressible: bool,
}

impl ListedImage {
    /// Lists the zip from which `image` was validated. Returns `None` if the list would be too large.
    ///
    /// # Errors
    /// The zip cannot be read, or is another one.
    pub fn of<R: Read + Seek>(mut reader: R, image: ValidImage) -> io::Result<Option<Self>> {
        let zip_bytes = reader.seek(SeekFrom::End(0))?;
        let (mut files, mut places) = (Vec::new(), Vec::new());
        for (offset, listed) in entries(&mut reader, image.index)? {
            let bytes = listed.stored_bytes;
            let is_compressible = !listed.is_deflated && shrinks(&mut reader, offset, bytes)?;
            places.push(Place { offset, bytes, is_compressible });
            files.push(listed);
        }
        let list = FileList { zip_bytes, manifest: image.manifest, files }.encode()?;
        Ok(list.map(|list| Self { list: list.into_boxed_slice().into(), places }))
    }
}

/// The files in the order of the zip's directory, each with the position of its bytes.
fn entries<R: Read + Seek>(reader: R, index: Vec<File>) -> io::Result<Vec<(u64, ListedFile)>> {
    let changed = || io::Error::other("the image differs from the validated one");
    let mut zip = ZipArchive::with_config(CONFIG, reader)?;
    let mut numbered = Vec::new();
    for file in index {
        numbered.push((zip.index_for_name_raw(file.path.as_bytes()).ok_or_else(changed)?, file));
    }
    numbered.sort_unstable_by_key(|(number, _)| *number);
    let mut entries = Vec::new();
    for (number, file) in numbered {
        let entry = zip.by_index_raw(number)?;
        let is_deflated = !matches!(entry.compression(), CompressionMethod::Stored);
        let listed = ListedFile { file, stored_bytes: entry.compressed_size(), is_deflated };
        entries.push((entry.data_start().ok_or_else(changed)?, listed));
    }
    Ok(entries)
}

/// Whether samples of these bytes become smaller. Media and archives do not, and trying costs time for each host.
fn shrinks<R: Read + Seek>(reader: &mut R, offset: u64, bytes: u64) -> io::Result<bool> {
    if bytes <= UNSAMPLED_BYTES_MAX {
        return Ok(true);
    }
    let mut samples = Vec::new();
    for number in 0..SAMPLES {
        reader.seek(SeekFrom::Start(offset + bytes / SAMPLES * number))?;
        reader.by_ref().take(SAMPLE_BYTES).read_to_end(&mut samples)?;
    }
    Ok(deflate(&samples).is_some())
}
