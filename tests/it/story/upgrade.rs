//! Data and programs of the commits that count as released, 7a9f804, 0f76ee7, 4beb903 and 157b343, keep working.

mod rolling;
mod stored;
