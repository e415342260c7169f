//! Earlier changes in words: `fields` describes one row, `changes` lists them, and `causes` finds those before a problem.

mod causes;
mod changes;
mod fields;

pub use causes::CauseCache;
pub use changes::{ChangeLog, ChangeQuery};
