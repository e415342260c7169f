//! Tests that run whole simulations. They are one program, because each one takes long to link.

mod bad_updates;
mod breaking_changes;
mod full_stack;
mod model_only;
mod scenarios;
mod shrinking;
