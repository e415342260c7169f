//! Reads single fields of messages. A missing, unknown or malformed field is rejected with its
//! path; no value is guessed.

use crate::{reason::bad_field, resource};
use model::{Digest, Name, Rejection, Revision, Timestamp, Uid, Version};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

/// The last time that protobuf's JSON can express: the end of the year 9999, in ms.
pub(crate) const TIME_MAX: u64 = 253_402_300_799_999;

/// A value from a message, or the rejection.
pub(crate) type FieldResult<T> = Result<T, Rejection>;

/// Extends the field path of a rejection.
pub(crate) trait FieldContext<T> {
    /// Puts `outer` before the path of the rejected field.
    fn within(self, outer: impl Display) -> FieldResult<T>;
}

impl<T> FieldContext<T> for FieldResult<T> {
    fn within(self, outer: impl Display) -> Self {
        self.map_err(|mut rejection| {
            let inner = std::mem::take(&mut rejection.field);
            rejection.field =
                if inner.is_empty() { outer.to_string() } else { format!("{outer}.{inner}") };
            rejection
        })
    }
}

pub(crate) fn required<T>(field: &str, value: Option<T>) -> FieldResult<T> {
    value.ok_or_else(|| bad_field(field, format!("{field} is missing"), format!("set {field}")))
}

pub(crate) fn name(field: &str, text: &str) -> FieldResult<Name> {
    Name::new(text).map_err(|bad| {
        bad_field(
            field,
            format!("{field} is not a valid name: {bad}"),
            "write a name such as web-1",
        )
    })
}

pub(crate) fn optional_name(field: &str, text: Option<&str>) -> FieldResult<Option<Name>> {
    text.map(|text| name(field, text)).transpose()
}

pub(crate) fn names<C: FromIterator<Name>>(field: &str, texts: &[String]) -> FieldResult<C> {
    let item = |(at, text): (usize, &String)| name(&format!("{field}[{at}]"), text);
    texts.iter().enumerate().map(item).collect()
}

/// Names without duplicates.
pub(crate) fn name_set(field: &str, texts: &[String]) -> FieldResult<BTreeSet<Name>> {
    set_of(field, texts, |field, text| name(field, text))
}

/// Converts the items of a list that must not contain duplicates.
pub(crate) fn set_of<I, T: Ord>(
    field: &str,
    items: &[I],
    convert: impl Fn(&str, &I) -> FieldResult<T>,
) -> FieldResult<BTreeSet<T>> {
    let mut set = BTreeSet::new();
    for (at, item) in items.iter().enumerate() {
        let field = format!("{field}[{at}]");
        if !set.insert(convert(&field, item)?) {
            return Err(bad_field(
                &field,
                format!("{field} contains a duplicate"),
                "remove the duplicate",
            ));
        }
    }
    Ok(set)
}

/// A map by names, each value read by `read`.
pub(crate) fn name_map<V, T>(
    field: &str,
    map: BTreeMap<String, V>,
    read: impl Fn(V) -> FieldResult<T>,
) -> FieldResult<BTreeMap<Name, T>> {
    let item = |(key, value): (String, V)| {
        let value = read(value).within(format_args!("{field}[{key:?}]"))?;
        Ok((name(&format!("key of {field}"), &key).within(field)?, value))
    };
    map.into_iter().map(item).collect()
}

pub(crate) fn digest(field: &str, text: &str) -> FieldResult<Digest> {
    text.parse().map_err(|bad| {
        bad_field(
            field,
            format!("{field} is not a valid digest: {bad}"),
            "copy the digest as it was printed",
        )
    })
}

pub(crate) fn version(field: &str, text: String) -> FieldResult<Version> {
    if resource::is_version(&text) {
        Ok(text)
    } else {
        Err(bad_field(
            field,
            format!("{field} is not a valid version"),
            "use 1 to 40 characters of A-Z, a-z, 0-9, '.', '+', '-', starting with a letter or digit",
        ))
    }
}

pub(crate) fn uid(field: &str, text: &str) -> FieldResult<Uid> {
    let read = || {
        let (revision, ordinal) = text.split_once('-')?;
        let ordinal = u32::try_from(resource::number(ordinal)?).ok()?;
        Some(Uid { revision: Revision(resource::number(revision)?), ordinal })
    };
    read().ok_or_else(|| {
        bad_field(field, format!("{field} is not a valid uid"), "copy the uid as it was printed")
    })
}

/// A time as a protobuf timestamp; later ones than [`TIME_MAX`] become that.
pub(crate) fn time(moment: Timestamp) -> prost_types::Timestamp {
    let ms = moment.0.min(TIME_MAX);
    let seconds = i64::try_from(ms / 1_000).unwrap_or(i64::MAX);
    let nanos = i32::try_from(ms % 1_000).unwrap_or(0) * 1_000_000;
    prost_types::Timestamp { seconds, nanos }
}

pub(crate) fn read_optional_time(
    field: &str,
    value: Option<prost_types::Timestamp>,
) -> FieldResult<Option<Timestamp>> {
    let Some(value) = value else { return Ok(None) };
    let read = || {
        let seconds = u64::try_from(value.seconds).ok()?;
        let nanos = u64::try_from(value.nanos).ok().filter(|nanos| nanos % 1_000_000 == 0)?;
        let ms = seconds.checked_mul(1_000)?.checked_add(nanos / 1_000_000)?;
        (nanos < 1_000_000_000 && ms <= TIME_MAX).then_some(Timestamp(ms))
    };
    read().map(Some).ok_or_else(|| {
        bad_field(
            field,
            format!("{field} is not a valid time in whole milliseconds from 1970 to 9999"),
            "write a time such as 2026-01-31T12:00:00Z",
        )
    })
}

/// Rejects an unset or unknown enum value.
pub(crate) fn unknown_word<T>(field: &str, words: &str) -> FieldResult<T> {
    Err(bad_field(
        field,
        format!("{field} is not set, or is unknown to this version"),
        format!("use one of {words}"),
    ))
}
