//! The one reader of tar archives. The library keeps long names and extended headers in memory, whatever their size.

mod entry;
mod pax;

pub use self::{entry::TarEntry, pax::PaxRecord};
use crate::read_budget::{ReadBudget, too_large};
use std::{
    io::{self, Read},
    ops::ControlFlow,
};

/// Most bytes of the headers before one entry. Resource forks of macOS reach 4 MB.
const HEADERS_BYTES_MAX: u64 = 8 << 20;
/// Longest path and longest target of a link, as in Linux.
const PATH_BYTES_MAX: usize = 4_096;
const BLOCK_BYTES: u64 = 512;

/// Visits the entries of a plain archive whose files have up to `bytes_max` together, until `visit` breaks.
///
/// # Errors
/// Those of `visit`, and if the archive is damaged or beyond a limit. The kind of the latter is `FileTooLarge`.
pub fn visit(
    plain: impl Read,
    bytes_max: u64,
    mut visit: impl FnMut(&mut TarEntry<'_, '_>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let allowance =
        ReadBudget::new(HEADERS_BYTES_MAX, "the name and attributes of one of its files have");
    let headers = pax::Headers::default();
    let mut limited = headers.filter(allowance.limit(plain));
    let mut archive = tar::Archive::new(&mut limited as &mut dyn Read);
    // The holes of sparse files, which take no room in the archive.
    let mut holes = 0_u64;
    for entry in archive.entries()? {
        let mut entry = TarEntry { inner: entry?, extensions: headers.extensions.take() };
        let stored = if entry.header().entry_type().is_gnu_sparse() {
            let size = entry.extensions.field("size").and_then(|record| record.number());
            size.unwrap_or(entry.header().entry_size()?)
        } else {
            entry.size()
        };
        if allowance.position().saturating_add(holes).saturating_add(entry.size()) > bytes_max {
            return Err(too_large("unpacked, it has", bytes_max));
        }
        holes = holes.saturating_add(entry.size().saturating_sub(stored));
        let target = entry.link_name_bytes().map_or(0, |name| name.len());
        if entry.path_bytes().len().max(target) > PATH_BYTES_MAX {
            let message = format!("one of its paths has more than {PATH_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        headers.expect_after(allowance.position(), stored);
        allowance.renew(stored.saturating_add(BLOCK_BYTES));
        // It describes the archive, as with the commit in one from Git.
        let is_comment = entry.header().entry_type().is_pax_global_extensions();
        if !is_comment && visit(&mut entry)?.is_break() {
            break;
        }
    }
    Ok(())
}

/// [`visit`] for all entries.
///
/// # Errors
/// As [`visit`].
pub fn each(
    plain: impl Read,
    bytes_max: u64,
    mut each: impl FnMut(&mut TarEntry<'_, '_>) -> io::Result<()>,
) -> io::Result<()> {
    visit(plain, bytes_max, |entry| each(entry).map(ControlFlow::Continue))
}

/// The content of an entry of up to `bytes_max`.
///
/// # Errors
/// If it is larger, or cut off.
pub fn content(entry: &mut TarEntry<'_, '_>, bytes_max: u64) -> io::Result<Vec<u8>> {
    if entry.size() > bytes_max {
        return Err(too_large(&format!("{:?} has", entry.path()?), bytes_max));
    }
    let mut bytes = Vec::new();
    if entry.read_to_end(&mut bytes)? as u64 == entry.size() {
        Ok(bytes)
    } else {
        Err(io::Error::other("it is truncated"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tar::{EntryType, Header};

    fn header(kind: EntryType, size: u64) -> io::Cursor<Vec<u8>> {
        let mut header = Header::new_gnu();
        header.set_path("a").unwrap();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_cksum();
        io::Cursor::new(header.as_bytes().to_vec())
    }

    fn error(archive: impl Read, bytes_max: u64) -> String {
        each(archive, bytes_max, |_| Ok(())).unwrap_err().to_string()
    }

    #[test]
    fn endless_headers_of_each_kind_are_refused_also_after_a_file() {
        for kind in [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader] {
            let file = header(EntryType::Regular, 9 << 20).chain(io::repeat(1).take(9 << 20));
            let archive = file.chain(header(kind, 1 << 32)).chain(io::repeat(b'a'));
            assert!(error(archive, u64::MAX).ends_with("more than 8 MiB"), "{kind:?}");
        }
    }

    #[test]
    fn large_file_is_refused_by_its_header_alone() {
        let said = error(header(EntryType::Regular, 300 << 20), 256 << 20);
        assert_eq!(said, "unpacked, it has more than 256 MiB");
    }

    #[test]
    fn path_and_attributes_may_be_as_large_as_real_ones() {
        let archive = |path: &str| {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), Header::new_gnu());
            let fork = vec![7; 4 << 20];
            archive.append_pax_extensions([("SCHILY.xattr.com.apple.fork", &fork[..])]).unwrap();
            header.set_size(0);
            archive.append_data(&mut header, path, io::empty()).unwrap();
            io::Cursor::new(archive.into_inner().unwrap())
        };
        each(archive(&"a".repeat(4_096)), u64::MAX, |_| Ok(())).unwrap();
        assert!(error(archive(&"a".repeat(4_097)), u64::MAX).ends_with("4096 bytes"));
    }

    #[test]
    fn pax_records_are_read_by_their_lengths() {
        let values: [&[u8]; 5] =
            [b"\x9f\n\x71", b"\n\n", b"", b"\n13 path=evil\n14 linkpath=x\n", b"\n9 size=0\n"];
        let mut archive = tar::Builder::new(Vec::new());
        for value in values {
            let records: [(&str, &[u8]); 6] = [
                ("gid", b"3000000"),
                ("SCHILY.xattr.user.a", value),
                ("linkpath", b""),
                ("path", b"two\nlines"),
                ("size", b"3"),
                ("uid", b"4000000"),
            ];
            archive.append_pax_extensions(records).unwrap();
            let block = header(EntryType::Regular, 0).into_inner();
            archive.append(Header::from_byte_slice(&block), &b"abc"[..]).unwrap();
        }
        let mut found = Vec::new();
        each(&archive.into_inner().unwrap()[..], u64::MAX, |entry| {
            assert_eq!(entry.path()?.to_str(), Some("two\nlines"));
            assert!(entry.link_name()?.is_none());
            assert_eq!((entry.header().uid()?, entry.header().gid()?), (4_000_000, 3_000_000));
            assert_eq!(content(entry, 3)?, b"abc");
            found.push(entry.pax_records().nth(1).unwrap().value.to_vec());
            Ok(())
        })
        .unwrap();
        assert_eq!(found, values.map(<[u8]>::to_vec));
    }

    #[test]
    fn pax_record_with_a_wrong_length_is_refused() {
        for record in ["0 path=b\n", "8 path=b\n", "99 path=b\n", "9 path b\n"] {
            let archive = header(EntryType::XHeader, record.len() as u64).chain(record.as_bytes());
            assert_eq!(error(archive, u64::MAX), "it has a damaged PAX header");
        }
    }
}
