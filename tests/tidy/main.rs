//! Project rules that no compiler checks, as tests. Each rule has a list of known exceptions. The list may
//! only shrink, and an entry that is no exception any more fails too.

mod code;
mod files;
mod layers;
mod licences;
mod outside_crates;
mod plain_words;
mod rejections;
mod single_readers;
mod style;
mod test_features;
mod tree;
