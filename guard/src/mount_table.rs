//! Reads the kernel's table of mounts, `/proc/self/mountinfo`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use nix::mount::MsFlags;

/// A line of the table.
#[derive(Debug)]
pub struct Mount {
    pub(crate) id: u64,
    parent: u64,
    /// The mount point.
    pub path: PathBuf,
    /// The flags that a change of others has to repeat.
    pub flags: MsFlags,
    /// The type of the file system.
    pub kind: String,
    pub(crate) source: String,
    /// The options of the file system, with commas between them.
    pub options: String,
}

/// The mounts that this process sees.
pub fn read() -> std::io::Result<Vec<Mount>> {
    std::fs::read("/proc/self/mountinfo").map(parse)
}

/// The mounts in a table. Their paths need not be UTF-8, which `procfs` would demand.
pub fn parse(table: impl AsRef<[u8]>) -> Vec<Mount> {
    table.as_ref().split(|byte| *byte == b'\n').filter_map(listed).collect()
}

/// A mount and all that lie below it.
pub(crate) fn below(mut others: Vec<Mount>, top: u64) -> Vec<Mount> {
    let mut found: Vec<_> = others.extract_if(.., |mount| mount.id == top).collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|mount| mount.id) {
        found.extend(others.extract_if(.., |mount| mount.parent == parent));
        next += 1;
    }
    found
}

fn listed(line: &[u8]) -> Option<Mount> {
    let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
    let [id, parent, _, _, path, options, ..] = fields[..] else { return None };
    let system = fields.iter().skip_while(|field| **field != b"-").skip(1);
    let mut system = system.map(|field| String::from_utf8_lossy(field).into_owned());
    let number = |text| std::str::from_utf8(text).ok()?.parse().ok();
    let flags = options.split(|byte| *byte == b',').map(|option| match option {
        b"ro" => MsFlags::MS_RDONLY,
        b"nosuid" => MsFlags::MS_NOSUID,
        b"nodev" => MsFlags::MS_NODEV,
        b"noexec" => MsFlags::MS_NOEXEC,
        _ => MsFlags::empty(),
    });
    let (path, flags) = (unescaped(path), flags.collect());
    let (kind, source, options) = (system.next()?, system.next()?, system.next()?);
    Some(Mount { id: number(id)?, parent: number(parent)?, path, flags, kind, source, options })
}

/// The kernel writes spaces, tabs, line breaks and `\` as `\` and three octal digits.
pub fn unescaped(mut text: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    loop {
        let (byte, rest) = match text {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return OsString::from_vec(bytes).into(),
        };
        bytes.push(byte);
        text = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submounts_are_found_by_their_parents_whatever_their_names() {
        let table = b"7 5 0:1 / /a/x\\011y\\134/z rw - tmpfs none rw\n\
            3 1 0:1 / /a/covered rw - tmpfs none rw\n\
            4 1 0:1 / /a rw,noexec,relatime - tmpfs none rw\n\
            5 4 0:1 / /a/\xff ro - tmpfs none rw\n";
        let found = below(parse(table), 4);
        assert_eq!(found.iter().map(|mount| mount.id).collect::<Vec<_>>(), [4, 5, 7]);
        assert_eq!((found[0].flags, found[1].flags), (MsFlags::MS_NOEXEC, MsFlags::MS_RDONLY));
        assert_eq!(found[2].path, PathBuf::from("/a/x\ty\\/z"));
    }
}
