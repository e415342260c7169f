//! An entry of an archive, with the names and attributes of its PAX records.

use super::pax::{Extensions, PaxRecord};
use std::{
    borrow::Cow,
    ffi::OsString,
    io::{self, Read},
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

/// A file, folder or link with its content.
pub struct TarEntry<'a, 'r> {
    pub(super) inner: tar::Entry<'a, &'r mut dyn Read>,
    pub(super) extensions: Extensions,
}

impl TarEntry<'_, '_> {
    /// The header, with the owner of the PAX records. Its names and its size may be incomplete.
    pub fn header(&self) -> &tar::Header {
        self.inner.header()
    }

    /// The bytes of the content.
    pub fn size(&self) -> u64 {
        self.inner.size()
    }

    /// The position of the content in the plain archive.
    pub fn raw_file_position(&self) -> u64 {
        self.inner.raw_file_position()
    }

    /// The PAX records, in the order of the archive.
    pub fn pax_records(&self) -> impl Iterator<Item = PaxRecord<'_>> {
        self.extensions.records()
    }

    /// The name. A long name of GNU comes before that of a PAX record, as in Go.
    pub fn path_bytes(&self) -> Cow<'_, [u8]> {
        let record = self.extensions.field("path").filter(|_| !self.extensions.has_long_name);
        record.map_or_else(|| self.inner.path_bytes(), |record| Cow::Borrowed(record.value))
    }

    /// The target of a link.
    pub fn link_name_bytes(&self) -> Option<Cow<'_, [u8]>> {
        let record = self.extensions.field("linkpath").filter(|_| !self.extensions.has_long_link);
        record.map(|record| Cow::Borrowed(record.value)).or_else(|| self.inner.link_name_bytes())
    }

    /// The name as a path.
    ///
    /// # Errors
    /// If it has a zero byte.
    pub fn path(&self) -> io::Result<Cow<'_, Path>> {
        path_of(self.path_bytes())
    }

    /// The target of a link as a path.
    ///
    /// # Errors
    /// If it has a zero byte.
    pub fn link_name(&self) -> io::Result<Option<Cow<'_, Path>>> {
        self.link_name_bytes().map(path_of).transpose()
    }
}

impl Read for TarEntry<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer)
    }
}

fn path_of(name: Cow<'_, [u8]>) -> io::Result<Cow<'_, Path>> {
    if name.contains(&0) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "one of its paths has a zero byte"));
    }
    Ok(Cow::Owned(PathBuf::from(OsString::from_vec(name.into_owned()))))
}
