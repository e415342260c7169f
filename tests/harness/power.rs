//! Power cuts of real processes. A preloaded library records a process's file operations; a replay then
//! computes which data a power cut at some moment would leave.
//!
//! [`Recorder`] builds the library and gives it to processes. [`Trace`] reads its recording. [`DiskReplay`]
//! follows a trace and knows which bytes and names are durable. [`DiskReplay::image`] creates the folder
//! after a power cut, with a [`PowerLoss`] and random choices.

mod disk_replay;
mod image;
mod recorder;
mod recovery;
mod trace;

pub use disk_replay::DiskReplay;
pub use image::{CrashImage, PowerLoss};
pub use recorder::{DiskError, Recorder};
pub(crate) use recovery::NoPeers;
pub use recovery::{RecoveryResult, recover};
pub use trace::{Event, FileChange, Trace};
