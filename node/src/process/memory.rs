//! Returns freed memory to the system.
//!
//! The GNU allocator keeps it for the thread that used it. Large documents are parsed on any thread of a pool, so each of
//! them would keep the memory of one.

/// Takes a few milliseconds, so it belongs on a thread that may wait.
pub(crate) fn release_free() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "the function takes no pointer, and is safe on any thread")]
    unsafe {
        libc::malloc_trim(0);
    }
}
