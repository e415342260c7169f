//! Fault scripts, from a file or a command line.

use super::kind_of;
use what_if::script::Script;

/// Reads the rest as a file (`f`) or as a line (`l`). Printed and read again it is the same.
pub(super) fn scripts(bytes: &[u8]) -> bool {
    let Some((kind, text)) = kind_of(bytes) else { return false };
    let Ok(text) = std::str::from_utf8(text) else { return false };
    let script: Result<Script, _> = match kind {
        b'f' => Script::from_toml(text),
        b'l' => text.parse(),
        _ => return false,
    };
    let Ok(script) = script else { return false };
    let again: Script = script.to_string().parse().expect("a printed script can be read");
    assert_eq!(again, script, "a script is another one after its way back");
    true
}
