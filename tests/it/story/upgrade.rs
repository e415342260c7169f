//! Data and programs of the releases in `tests/fixtures` keep working.

mod rolling;
mod stored;
