//! Types that all resources share: names, ids, metadata, time and feature levels.

pub(crate) mod added;
pub(crate) mod digest;
pub(crate) mod expression;
pub(crate) mod feature_level;
pub(crate) mod id;
pub(crate) mod json;
pub(crate) mod meta;
pub(crate) mod name;
pub(crate) mod repository_address;
pub mod retry;
pub(crate) mod small_map;
pub(crate) mod streak;
mod thread_safe;
pub(crate) mod time;
