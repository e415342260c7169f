//! The archives from which deltas are made.

use crate::{
    app_image::files::{ListedFile, Place},
    archive::END,
    compression::decompressed,
};
use flate2::bufread::DeflateDecoder;
use std::{
    fs::File,
    io::{self, BufReader, Cursor, Read, Seek, SeekFrom},
    path::PathBuf,
};

/// Content that can be read as a tar archive, again and again.
#[derive(Clone, Debug)]
pub enum Source {
    /// A packed layer.
    Layer(PathBuf),
    /// Some files of the zip of an application image.
    Files(PathBuf, Vec<(ListedFile, Place)>),
}

impl Source {
    pub(super) fn open(&self) -> io::Result<Box<dyn Read + '_>> {
        match self {
            Self::Layer(path) => decompressed(File::open(path)?),
            Self::Files(path, files) => {
                let (zip, entry) = (File::open(path)?, Box::new(io::empty()));
                Ok(Box::new(ZipAsTar { zip, files: files.iter(), entry }.chain(Cursor::new(END))))
            }
        }
    }

    /// The bytes that travel without a delta.
    pub(super) fn packed_bytes(&self) -> io::Result<u64> {
        match self {
            Self::Layer(path) => Ok(path.metadata()?.len()),
            Self::Files(_, files) => Ok(files.iter().map(|(_, place)| place.bytes).sum()),
        }
    }
}

struct ZipAsTar<'a> {
    zip: File,
    files: std::slice::Iter<'a, (ListedFile, Place)>,
    entry: Box<dyn Read>,
}

impl ZipAsTar<'_> {
    fn entry_of(&self, listed: &ListedFile, place: Place) -> io::Result<Box<dyn Read>> {
        let (size, mut header) = (listed.file.size_bytes, tar::Header::new_gnu());
        header.set_size(size);
        // Without content the builder writes only the headers, also that of a long name.
        let mut headers = tar::Builder::new(Vec::new());
        headers.append_data(&mut header, &listed.file.path, io::empty())?;
        let mut zip = self.zip.try_clone()?;
        zip.seek(SeekFrom::Start(place.offset))?;
        let stored = BufReader::with_capacity(1 << 16, zip.take(place.bytes));
        let content: Box<dyn Read> = if listed.is_deflated {
            Box::new(DeflateDecoder::new(stored))
        } else {
            Box::new(stored)
        };
        let padding = io::repeat(0).take(size.next_multiple_of(512) - size);
        let headers = Cursor::new(headers.get_ref().clone());
        Ok(Box::new(headers.chain(content.take(size)).chain(padding)))
    }
}

impl Read for ZipAsTar<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.entry.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Some((listed, place)) = self.files.next() else { return Ok(0) };
            self.entry = self.entry_of(listed, *place)?;
        }
    }
}
