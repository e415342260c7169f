//! Proves `Send` and `Sync` once for a large type.
//!
//! The compiler otherwise repeats the proof for each method of a gRPC service, through every type that the method can
//! reach. For the state and the ledger, that takes minutes.

/// Implements `Send` and `Sync` for a struct. It compiles only if all fields are listed and have both traits.
#[macro_export]
macro_rules! thread_safe {
    ($name:ident: $($field:ident)+) => {
        #[expect(unsafe_code, reason = "the closure checks the same rule as the automatic implementations")]
        const _: fn(&$name) = {
            unsafe impl Send for $name {}
            unsafe impl Sync for $name {}
            fn check<T: Send + Sync>(_: &T) {}
            |$name { $($field),+ }| { $(check($field);)+ }
        };
    };
}
