//! Writes the files of a volume with holes. An archive has zeros in their place, which could fill the disk.

use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

const BLOCK: [u8; 4_096] = [0; 4_096];

/// Copies into a new file, and skips each block that has only zeros.
pub(crate) fn copy(from: &mut impl Read, file: &File) -> io::Result<()> {
    let (mut to, mut block) = (BufWriter::with_capacity(128 << 10, file), Vec::new());
    let (mut size, mut is_in_hole) = (0, false);
    while from.by_ref().take(BLOCK.len() as u64).read_to_end(&mut block)? > 0 {
        let is_hole = block == BLOCK;
        if !is_hole {
            if is_in_hole {
                to.seek(SeekFrom::Start(size))?;
            }
            to.write_all(&block)?;
        }
        (size, is_in_hole) = (size + block.len() as u64, is_hole);
        block.clear();
    }
    to.flush()?;
    if is_in_hole { file.set_len(size) } else { Ok(()) }
}
