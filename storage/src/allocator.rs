//! The allocator of the programs: the system's, or mimalloc in a process that asks for speed.
//!
//! The GNU allocator takes a tenth of a busy control node's time. But mimalloc takes megabytes more in each process, and
//! a small host runs one guard for each job.

#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// It never goes back to `false`. A thread that has a block of mimalloc has therefore seen `true`.
static FAST: AtomicBool = AtomicBool::new(false);

/// The `#[global_allocator]` of the programs.
#[derive(Debug)]
pub struct Allocator;

impl Allocator {
    /// Takes all further memory of this process from mimalloc.
    pub fn prefer_speed() {
        FAST.store(true, Relaxed);
    }
}

#[inline]
fn is_of_mimalloc(block: *mut u8) -> bool {
    // SAFETY: The function looks the address up in a table, and accepts any pointer.
    FAST.load(Relaxed) && unsafe { mimalloc::sys::mi_any_heap_contains(block.cast()) }
}

// SAFETY: Each call goes unchanged to one of two allocators, and a block returns to the one that made it.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if FAST.load(Relaxed) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if FAST.load(Relaxed) {
            unsafe { MiMalloc.alloc_zeroed(layout) }
        } else {
            unsafe { System.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_of_mimalloc(block) {
            unsafe { MiMalloc.dealloc(block, layout) }
        } else {
            unsafe { System.dealloc(block, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if is_of_mimalloc(block) {
            unsafe { MiMalloc.realloc(block, layout, size) }
        } else {
            unsafe { System.realloc(block, layout, size) }
        }
    }
}

/// Returns freed memory to the system, which the allocators would keep until it is used again. Takes a few milliseconds,
/// so it belongs on a thread that may wait.
pub fn release_free_memory() {
    if FAST.load(Relaxed) {
        mimalloc::collect(true);
    }
    // SAFETY: The function takes no pointer, and is safe on any thread.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_from_before_the_switch_stays_with_the_system() {
        let [small, large] = [64, 1 << 20].map(|size| Layout::from_size_align(size, 8).unwrap());
        // SAFETY: Each block is resized and freed once, with its layout.
        unsafe {
            let before = Allocator.alloc(small);
            Allocator::prefer_speed();
            let grown = [before, Allocator.alloc(small)]
                .map(|block| Allocator.realloc(block, small, large.size()));
            assert_eq!(grown.map(is_of_mimalloc), [false, true]);
            grown.into_iter().for_each(|block| Allocator.dealloc(block, large));
        }
    }
}
