//! The rules that only old logs need. A log holds commands, and replays exactly, texts included: never change a result here.
//!
//! Each file `vN` has the functions that release 0.N ran last. To change a rule, copy its function to the file of the
//! previous release, correct the original, and begin it with the one form of check:
//!
//! ```text
//! if self.is_before(17) {
//!     return replay::v16::serving_spec(self.context, row);
//! }
//! ```
//!
//! A step that is new begins with the same check, and returns at once. If stored rows have to follow a new rule, `raise`
//! changes them. A check of syntax that has neither state nor context gets the level as a number.
//!
//! The recorded corpus of logs guards the code that old and new rules share.

pub(crate) mod legacy_text;
mod raise;
pub(crate) mod v14;
pub(crate) mod v15;
pub(crate) mod v16;
pub(crate) mod v17;
pub(crate) mod v4;
