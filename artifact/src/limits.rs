//! Limits on the size and the structure of images.
//!
//! Each limit bounds work or memory that untrusted bytes could otherwise choose. The limits apply
//! to the bytes and entries that were really read, not to numbers in headers.

/// Limits on one application image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageLimits {
    /// The zip may be this large.
    pub image_bytes_max: u64,
    /// The zip may have this many files and folders.
    pub entries_max: usize,
    /// The zip's central directory may be this large.
    pub directory_bytes_max: u64,
    /// One file may inflate to this size.
    pub entry_bytes_max: u64,
    /// All files together may inflate to this size.
    pub total_bytes_max: u64,
    /// A file may inflate to this many times its stored size.
    pub ratio_max: u64,
    /// Files that inflate to at most this size are exempt from `ratio_max`.
    pub ratio_free_bytes: u64,
    /// A path may be this long.
    pub path_bytes_max: usize,
    /// One JSON descriptor may be this large.
    pub descriptor_bytes_max: u64,
    /// All JSON descriptors together may be this large.
    pub descriptors_bytes_max: u64,
    /// The import or export section of a WebAssembly module may be this large.
    pub wasm_section_bytes_max: u64,
    /// A report lists at most this many violations.
    pub violations_max: usize,
}

impl Default for ImageLimits {
    fn default() -> Self {
        const MIB: u64 = 1024 * 1024;
        Self {
            image_bytes_max: 1024 * MIB,
            entries_max: 10_000,
            directory_bytes_max: 10 * MIB,
            entry_bytes_max: 512 * MIB,
            total_bytes_max: 2048 * MIB,
            ratio_max: 100,
            ratio_free_bytes: 64 * 1024,
            path_bytes_max: 512,
            descriptor_bytes_max: MIB / 4,
            descriptors_bytes_max: 16 * MIB,
            wasm_section_bytes_max: MIB,
            violations_max: 1000,
        }
    }
}
