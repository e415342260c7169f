//! Data and programs of the commits that count as released, 7a9f804, 0f76ee7 and 4beb903, keep working.

mod rolling;
mod stored;
