//! Data and programs of the commits that count as released, 7a9f804 and 0f76ee7, keep working.

mod rolling;
mod stored;
