//! One function for each decoder of bytes from outside: from the network, from users' files and from disks.
//!
//! Each function accepts any bytes. It must not panic, and must not use more time or memory than the input
//! justifies. It returns whether the bytes were accepted. An accepted value must be the same after it is
//! written and read again. `fuzz/` feeds the functions with inputs from libFuzzer. `tests/corpora/` feeds
//! them with `fuzz/corpus/<name>/` and mutants of those files. The name of a corpus file says what must
//! happen: `good-` is accepted, `bad-` is rejected, `found-` once broke something.

mod certificates;
mod compose;
mod disks;
mod documents;
mod files;
mod fleet;
mod id_tokens;
mod images;
mod messages;
mod names;
mod peers;
mod requests;
mod scripts;
mod seal;
mod texts;
mod values;

pub mod seeds;

/// Takes any bytes and returns whether they were accepted.
pub type Decoder = fn(&[u8]) -> bool;

/// Every decoder, by the name of its corpus in `fuzz/`.
pub const DECODERS: &[(&str, Decoder)] = &[
    ("requests", requests::requests),
    ("messages", messages::messages),
    ("json", messages::json),
    ("statuses", messages::statuses),
    ("documents", documents::documents),
    ("settings", documents::settings),
    ("imports", documents::imports),
    ("sheets", documents::sheets),
    ("compose", compose::compose),
    ("texts", texts::texts),
    ("certificates", certificates::certificates),
    ("images", images::images),
    ("descriptors", images::descriptors),
    ("modules", images::modules),
    ("segments", disks::segments),
    ("snapshots", disks::snapshots),
    ("memory", disks::memory),
    ("usage", agent::usage::accepts_record),
    ("uploads", disks::uploads),
    ("values", values::values),
    ("scripts", scripts::scripts),
    ("peers", peers::peers),
    ("backups", disks::backups),
    ("junit", files::junit),
    ("npm", files::npm),
    ("archives", files::archives),
    ("charts", files::charts),
    ("oci", files::oci),
    ("rest", files::rest),
    ("dns", names::dns),
    ("last-seen", disks::last_seen),
    ("id-tokens", id_tokens::id_tokens),
    ("trees", files::trees),
    ("file-lists", images::file_lists),
    ("deltas", images::deltas),
];

/// Feeds the decoder of this name.
///
/// # Panics
/// There is no such decoder, or the decoder breaks.
pub fn feed(name: &str, bytes: &[u8]) -> bool {
    let decoder = DECODERS.iter().find(|(known, _)| *known == name);
    decoder.unwrap_or_else(|| panic!("there is no decoder {name}")).1(bytes)
}

/// The first byte, which selects the kind of value, and the rest.
fn kind_of(bytes: &[u8]) -> Option<(u8, &[u8])> {
    bytes.split_first().map(|(kind, rest)| (*kind, rest))
}
