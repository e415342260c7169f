//! Fields that structs got after format 1, the format of commit 7a9f804.
//!
//! bincode writes fields by position, without names. So a new field needs a rule that tells a reader
//! whether the field is there:
//!
//! - Every encoded value begins with a byte: the lowest feature level that can express the value.
//! - A field [`Added<501, T>`](Added) (level 5, field 1) is written only in values of level 5 and above.
//! - A value in which all such fields have their defaults is written, and hashed, as format 1 did.
//! - A variant that an enum got later raises the level of its value too: [`added_variant`].
//!
//! `storage::codec` chooses the level; this module carries it to the fields, which serde calls one by one.
//!
//! A new field takes the level of the next release, and commands that set it are rejected below that level. Add it to
//! its `.proto` file, with a comment and the option `manifest`, and to `api::convert`. Then update the generated files
//! (`docs/testing.md`).

use crate::FEATURE_LEVEL_MAX;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{
    cell::Cell,
    hash::{Hash, Hasher},
    ops::{Deref, DerefMut},
};

/// The level of values that use no added field.
pub const FIRST_LEVEL: u32 = 1;

thread_local! {
    /// The level of the value that this thread encodes or decodes, and the highest level that one of
    /// its fields asked for.
    static CURRENT: Cell<(u32, u32)> = const { Cell::new((FIRST_LEVEL, FIRST_LEVEL)) };
}

/// Encodes or decodes one value at `level`. Also returns the level that the value needs: if that is
/// higher, the encoding has failed or is wrong, and has to be repeated at that level.
pub fn at_level<R>(level: u32, run: impl FnOnce() -> R) -> (R, u32) {
    struct Restore((u32, u32));
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace((level, FIRST_LEVEL)));
    let result = run();
    (result, CURRENT.get().1)
}

/// Raises the level of the value that this thread encodes.
fn need(level: u32) {
    let (current, needed) = CURRENT.get();
    CURRENT.set((current, needed.max(level)));
}

/// Serializes a variant without fields that a stored enum got at feature level `LEVEL`:
/// `#[serde(serialize_with = "crate::added_variant::<6, _>")]`. Commands that use it are rejected below
/// that level.
///
/// # Errors
/// Those of the serializer.
pub fn added_variant<const LEVEL: u32, S: Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
    need(LEVEL);
    serializer.serialize_unit()
}

/// As [`added_variant`], for the value of a variant that has one.
pub(crate) fn added_value<const LEVEL: u32, T: Serialize, S: serde::Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    need(LEVEL);
    value.serialize(serializer)
}

/// A field that a struct got after format 1.
///
/// `NUMBER` is the feature level that brought the field, times 100, plus a number that no other field
/// of this level has. Add such a field at the end of its struct or between others; never move it, and
/// never change its number or default. Commands that set it are rejected below that level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Added<const NUMBER: u32, T>(pub T);

impl<const NUMBER: u32, T: Default + PartialEq> Added<NUMBER, T> {
    /// The feature level that brought the field.
    pub const LEVEL: u32 = NUMBER / 100;

    /// The feature level that this value of the field needs.
    pub fn level(&self) -> u32 {
        const { assert!(Self::LEVEL <= FEATURE_LEVEL_MAX, "raise FEATURE_LEVEL_MAX") };
        if self.0 == T::default() { FIRST_LEVEL } else { Self::LEVEL }
    }
}

impl<const NUMBER: u32, T> Deref for Added<NUMBER, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<const NUMBER: u32, T> DerefMut for Added<NUMBER, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<const NUMBER: u32, T> From<T> for Added<NUMBER, T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<const NUMBER: u32, T: Hash + Default + PartialEq> Hash for Added<NUMBER, T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if self.0 != T::default() {
            NUMBER.hash(hasher);
            self.0.hash(hasher);
        }
    }
}

impl<const NUMBER: u32, T> Serialize for Added<NUMBER, T>
where
    T: Serialize + Default + PartialEq,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let level = self.level();
        need(level);
        if serializer.is_human_readable() || CURRENT.get().0 >= Self::LEVEL {
            self.0.serialize(serializer)
        } else if level > FIRST_LEVEL {
            // The value has to be encoded again, so the rest of this pass would be wasted.
            Err(serde::ser::Error::custom("the level is too low"))
        } else {
            // Writes no byte.
            serializer.serialize_unit()
        }
    }
}

impl<'de, const NUMBER: u32, T> Deserialize<'de> for Added<NUMBER, T>
where
    T: Deserialize<'de> + Default + PartialEq,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let is_there = deserializer.is_human_readable() || CURRENT.get().0 >= Self::LEVEL;
        if is_there { T::deserialize(deserializer).map(Self) } else { Ok(Self::default()) }
    }
}
